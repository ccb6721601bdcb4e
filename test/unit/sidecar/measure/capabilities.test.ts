/** Host detection is tested with real sockets and files. */
import { execFileSync } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { createServer, type Server } from "node:net";
import { join } from "node:path";
import { detectCapabilities, capabilityNameError } from "../../../../src/sidecar/measure/capabilities.js";
import { defaultHostPaths, type HostRuntimes, detectHostRuntimes } from "../../../../src/sidecar/measure/host.js";
import { measured, unmeasured } from "../../../../src/sidecar/measure/reading.js";
import { tempDir } from "../../../harness/temp-dir.js";

const BARE: HostRuntimes = { kvm: false, containerEngine: false };
const NO_NOMAD = unmeasured("nomad-unreachable");
const healthy = (...names: string[]) =>
  measured({ drivers: new Map(names.map((name) => [name, { detected: true, healthy: true }])) });

describe("detectCapabilities", () => {
  test.each<[string, Parameters<typeof detectCapabilities>, string[]]>([
    ["nothing found, nothing claimed", [NO_NOMAD, BARE, []], []],
    ["drivers by their names", [healthy("raw_exec", "java", "exec"), BARE, []], ["exec", "java", "raw_exec"]],
    ["docker runs containers", [healthy("docker"), BARE, []], ["container", "docker"]],
    ["podman runs containers", [healthy("podman"), BARE, []], ["container", "podman"]],
    ["containerd runs containers", [healthy("containerd-driver"), BARE, []], ["container", "containerd-driver"]],
    ["qemu runs machines, with KVM or without", [healthy("qemu"), BARE, []], ["qemu", "vm"]],
    ["an engine without Nomad", [NO_NOMAD, { ...BARE, containerEngine: true }, []], ["container"]],
    ["KVM without Nomad", [NO_NOMAD, { ...BARE, kvm: true }, []], ["kvm", "vm"]],
    [
      "extras join, each name once",
      [healthy("exec"), { ...BARE, kvm: true }, ["gpu", "vm", "arm64"]],
      ["arm64", "exec", "gpu", "kvm", "vm"],
    ],
  ])("%s", (_, input, names) => {
    expect(detectCapabilities(...input)).toEqual({ names, unnameable: [] });
  });

  test.each([
    { detected: true, healthy: false },
    { detected: false, healthy: true },
    { detected: false, healthy: false },
  ])("ignores a driver that is %j, and the capabilities that it implies", (driver) => {
    const node = measured({
      drivers: new Map([
        ["docker", driver],
        ["qemu", driver],
      ]),
    });
    expect(detectCapabilities(node, BARE, []).names).toEqual([]);
  });

  test("reports a driver with an invalid name separately", () => {
    const found = detectCapabilities(healthy("My Driver", "exec", "__proto__"), BARE, []);
    expect(found).toEqual({ names: ["exec"], unnameable: ["My Driver", "__proto__"] });
  });
});

describe("capabilityNameError", () => {
  test("explains the naming rule for an invalid name", () => {
    expect(capabilityNameError("gpu")).toBeUndefined();
    expect(capabilityNameError("GPU 1")).toContain("at most 32 lower-case letters");
    expect(capabilityNameError("GPU")).toMatch(/Write it in lower case: gpu$/);
  });
});

describe("detectHostRuntimes", () => {
  let folder: string;
  const servers: Server[] = [];

  beforeEach(async () => {
    folder = tempDir("ibrl-host-");
  });
  afterEach(async () => {
    await Promise.all(servers.splice(0).map((server) => new Promise((resolve) => server.close(resolve))));
  });

  async function listen(name: string): Promise<string> {
    const path = join(folder, name);
    const server = createServer((socket) => socket.on("error", () => {}).end());
    servers.push(server);
    await new Promise<void>((resolve) => server.listen(path, resolve));
    return path;
  }

  test("finds a container engine if one socket accepts a connection", async () => {
    const engineSockets = [join(folder, "absent"), await listen("podman.sock")];
    expect(await detectHostRuntimes({ kvm: join(folder, "kvm"), engineSockets })).toEqual({
      kvm: false,
      containerEngine: true,
    });
  });

  test("finds no engine behind a stale socket or a regular file", async () => {
    const plain = join(folder, "plain");
    await writeFile(plain, "");
    // A killed process leaves its socket's file behind.
    const stale = join(folder, "stale");
    const script = `require("net").createServer().listen(${JSON.stringify(stale)}, () => process.kill(process.pid, "SIGKILL"))`;
    expect(() => execFileSync(process.execPath, ["-e", script], { stdio: "ignore" })).toThrow();
    expect(await detectHostRuntimes({ kvm: plain, engineSockets: [stale, plain] })).toEqual({
      kvm: true,
      containerEngine: false,
    });
  });

  test("finds no KVM if the device is missing or is a directory", async () => {
    expect((await detectHostRuntimes({ kvm: join(folder, "absent"), engineSockets: [] })).kvm).toBe(false);
    expect((await detectHostRuntimes({ kvm: folder, engineSockets: [] })).kvm).toBe(false);
  });

  test("checks the sockets of rootless engines only if there is a runtime directory", () => {
    expect(defaultHostPaths().engineSockets).not.toContainEqual(expect.stringContaining("undefined"));
    expect(defaultHostPaths("/run/user/7").engineSockets).toContain("/run/user/7/podman/podman.sock");
  });

  test("checks only the socket that DOCKER_HOST names", () => {
    expect(defaultHostPaths("/run/user/7", "unix:///srv/engine.sock").engineSockets).toEqual(["/srv/engine.sock"]);
    expect(defaultHostPaths(undefined, "ssh://builder")).toEqual(defaultHostPaths());
  });
});
