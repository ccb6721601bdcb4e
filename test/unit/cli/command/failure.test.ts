/** Tests the advice in error messages. test/e2e/cluster-commands.test.ts tests the exit codes of real processes. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { jest } from "@jest/globals";
import { type CommandFlags, API_ADVICE, CONSUL_ADVICE, describeFailure } from "../../../../src/cli/command/failure.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";

const { commands } = JSON.parse(readFileSync(join(projectRoot(), "oclif.manifest.json"), "utf8")) as {
  commands: Record<string, { flags: CommandFlags["flags"] }>;
};
const errors = [
  ["ApiError", API_ADVICE],
  ["ConsulError", CONSUL_ADVICE],
].flatMap(([name, advice]) =>
  Object.keys(advice as object).map((code) =>
    Object.assign(new Error("it failed"), { name: name as string, code, fields: {} }),
  ),
);
const messageFor = (error: Error, flags: CommandFlags["flags"]): string =>
  describeFailure(error, { flags, baseFlags: {} }).message;

describe("describeFailure", () => {
  test.each(Object.entries(commands))("advises only flags that %s accepts", (_, { flags }) => {
    const advised = errors.flatMap((error) =>
      [
        ...messageFor(error, flags)
          .replace(/`hypercore acl render [^`]*`/g, "")
          .matchAll(/--([a-z-]+)/g),
      ].map(([, flag]) => flag),
    );
    expect(Object.keys(flags)).toEqual(expect.arrayContaining(advised));
  });

  test.each([
    ["ApiError", "EADDRNOTAVAIL 127.0.0.1:8000", /\nThis host has no free ephemeral ports\. [^\n]*port_range\.$/],
    ["NomadError", "ENFILE 10.0.0.1:4646", /no free file descriptors\. .*fs\.file-max/],
    ["ApiError", "EADDRNOTAVAIL ::1:8000", /Start one with/],
  ])("fits the advice on an %s to the kernel's error %s", (name, reason, advice) => {
    const error = Object.assign(new Error(`no answer (connect ${reason} - Local)`), { name, code: "unreachable" });
    const flags = commands["cluster:metrics"]?.flags ?? {};
    expect(messageFor(error, flags)).toMatch(advice);
  });

  test("advises Consul's address first, if nothing names a sidecar or Consul", () => {
    const env = jest.replaceProperty(process, "env", {});
    const error = Object.assign(new Error("it failed"), {
      name: "ApiError",
      code: "unreachable",
      address: "127.0.0.1:8000",
    });
    const message = messageFor(error, commands["cluster:explain"]?.flags ?? {});
    env.restore();
    expect(message).toMatch(/^it failed\nOn a workstation, set CONSUL_HTTP_ADDR/);
  });

  test("names the role reader if Consul refuses the token", () => {
    const refused = errors.filter(({ code }) => code === "permission");
    expect(refused.map((error) => messageFor(error, {}))).toEqual([expect.stringContaining("--role reader")]);
  });

  test("advises --consul for an unreachable sidecar only if the command has that flag", () => {
    const unreachable = errors.find(({ code }) => code === "unreachable") ?? new Error("no such advice");
    expect(messageFor(unreachable, commands["cluster:metrics"]?.flags ?? {})).toBe(
      "it failed\nStart one with `hypercore sidecar`, or set --grpc-addr to a running one. To read from Consul without a sidecar, add --consul.",
    );
    expect(messageFor(unreachable, commands["cluster:spawn"]?.flags ?? {})).toBe(
      "it failed\nStart one with `hypercore sidecar`, or set --grpc-addr to a running one.",
    );
  });
});
