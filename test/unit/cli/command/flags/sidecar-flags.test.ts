import { jest } from "@jest/globals";
import {
  callOptionsFromFlags,
  readOptionsFromFlags,
  type SidecarFlags,
} from "../../../../../src/cli/command/flags/sidecar-flags.js";

describe("callOptionsFromFlags", () => {
  afterEach(() => void jest.restoreAllMocks());

  test.each([
    [{ "grpc-addr": "placer.example:8000" }, "placer.example"],
    [{ "grpc-addr": "[2001:db8::7]:8000" }, "2001:db8::7"],
    [{ "grpc-addr": "placer.example:8000", "tls-server-name": "placer" }, undefined],
    [{ "grpc-addr": "[::1]:8000" }, undefined],
    [{ "grpc-addr": ":8000" }, undefined],
  ])("warns only if the token leaves this host without TLS: %j", (flags, host) => {
    jest.replaceProperty(process, "env", { NOMAD_TOKEN: "hunter2" });
    const stderr = jest.spyOn(process.stderr, "write").mockReturnValue(true);
    expect(callOptionsFromFlags(flags as SidecarFlags).headers).toEqual({ "x-nomad-token": "hunter2" });
    expect(stderr.mock.calls.flat()).toEqual(
      host === undefined ? [] : [expect.stringContaining(`NOMAD_TOKEN is sent to ${host} unencrypted`)],
    );
  });
});

describe("readOptionsFromFlags", () => {
  afterEach(() => void jest.restoreAllMocks());

  test.each([
    [{ "grpc-addr": "127.0.0.1:8000" }, true, ""],
    [{ "grpc-addr": "placer.example:8000", "tls-server-name": "placer" }, true, ""],
    [{ "grpc-addr": "placer.example:8000" }, false, ""],
    [
      { "grpc-addr": ":8000", "api-token-file": "/nowhere/api.token" },
      true,
      expect.stringContaining("--api-token-file"),
    ],
  ])("with %j, sends NOMAD_TOKEN: %s", (flags, isSent, warning) => {
    jest.replaceProperty(process, "env", { NOMAD_TOKEN: "hunter2" });
    const stderr = jest.spyOn(process.stderr, "write").mockReturnValue(true);
    expect(readOptionsFromFlags(flags as SidecarFlags).headers).toEqual(isSent ? { "x-nomad-token": "hunter2" } : {});
    expect(stderr.mock.calls.join()).toEqual(warning);
  });
});
