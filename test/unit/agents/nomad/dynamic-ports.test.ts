import { dynamicPortsOf } from "../../../../src/agents/nomad/dynamic-ports.js";

const http = { Type: "http" };
const docker = (Config: object) => ({ Tasks: [{ Driver: "docker", Config }] });

function groupOf(Mode: string, service: object = { Checks: [http] }, more: object = {}) {
  const DynamicPorts = [{ Label: "web", HostNetwork: "default" }];
  return { Networks: [{ Mode, DynamicPorts }], Services: [{ PortLabel: "web", Connect: null, ...service }], ...more };
}

describe("dynamicPortsOf", () => {
  test.each([
    ["bridge mode with an HTTP check", groupOf("bridge"), true, true],
    ["host mode", groupOf("host"), false, false],
    ["a port that Docker publishes", groupOf("", undefined, docker({ ports: ["web"] })), true, true],
    [
      "Docker in the host's network",
      groupOf("", undefined, docker({ ports: ["web"], network_mode: "host" })),
      false,
      false,
    ],
    ["a CNI network of the operator's", groupOf("cni/flat"), true, false],
    ["a database with a TCP check", groupOf("bridge", { Checks: [{ Type: "tcp" }] }), true, false],
    [
      "a database with an HTTP check on another port",
      groupOf("bridge", { Checks: [{ ...http, PortLabel: "admin" }] }),
      true,
      false,
    ],
    ["an HTTPS check", groupOf("bridge", { Checks: [{ ...http, Protocol: "https" }] }), true, false],
    [
      "an exposed check of Connect",
      groupOf("bridge", { Checks: [{ ...http, Expose: true }], Connect: {} }),
      true,
      false,
    ],
    [
      "a task's service",
      groupOf("bridge", {}, { Tasks: [{ Services: [{ PortLabel: "web", Checks: [http] }] }] }),
      true,
      true,
    ],
  ])("reads %s", (_, group, isForwarded, isCallable) => {
    expect(dynamicPortsOf(group)).toEqual([{ label: "web", isForwarded, isCallable }]);
  });

  test("leaves out static ports and other host networks", () => {
    const network = { ReservedPorts: [{ Label: "door" }], DynamicPorts: [{ Label: "web", HostNetwork: "public" }] };
    expect([dynamicPortsOf({ Networks: [network] }), dynamicPortsOf({ Networks: null })]).toEqual([[], []]);
  });
});
