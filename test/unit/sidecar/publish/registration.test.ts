import { ConsulError, type ServiceRegistration } from "../../../../src/agents/consul/api.js";
import { type LinkIssue } from "../../../../src/beacon/diagnosis/link-issue.js";
import { Registration } from "../../../../src/sidecar/publish/registration.js";
import { type OwnNetworkDiagnosis } from "../../../../src/sidecar/view/own-diagnosis.js";
import { verifiedBeacon } from "../../../harness/records.js";

const { signal } = new AbortController();
const NODE = { address: "192.0.2.1", zone: undefined };
const GOOD: OwnNetworkDiagnosis = {
  node: "a",
  state: "good",
  findings: [],
  troubles: [],
  silenced: [],
  silencedIssues: [],
  atMs: 0,
};
const worst = { kind: "loss", level: "bad", from: { name: "b" }, to: { name: "a" }, lossRatio: 0.2 } as LinkIssue;
const BAD: OwnNetworkDiagnosis = {
  ...GOOD,
  state: "bad",
  findings: [{ kind: "loss", scope: "host", level: "bad", nodes: ["a"], links: 2, worst }],
};

describe("Registration", () => {
  test("shows the beacon in the notes of its check, and renews them for news but not for noise", async () => {
    const notes: string[] = [];
    const ignore = async () => {};
    const consul = { passTtl: ignore, updateTtl: ignore, deregisterService: ignore, localService: async () => null };
    const registration = new Registration(
      { ...consul, registerService: async ({ check }) => void notes.push(check.notes) },
      5_000,
      () => 0,
    );
    const latency = { us: 31_200, source: "measured" } as const;
    const values = {
      latency,
      jitterUs: 1_400,
      lossRatio: 0.012,
      queueDepth: 2,
      priceMicroUsdPerGb: 85_000,
      capabilities: ["vm"],
    };
    const changes = [
      {},
      { jitterUs: 1_700 },
      { priceMicroUsdPerGb: 20 },
      { priceMicroUsdPerGb: 10_000, isDefaultPrice: true },
    ] as const;
    for (const change of changes)
      await registration.register(verifiedBeacon({ ...values, ...change }), GOOD, NODE, signal);
    expect(notes).toEqual([
      expect.stringContaining("Latency 31 ms, jitter 1.4 ms, loss 1.2 %, queue 2, price $0.085/GB, capabilities [vm]."),
      notes[0],
      expect.stringContaining("price $0.00002/GB"),
      expect.stringContaining("price not set"),
    ]);
  });

  test.each([false, true])("sets a changed Network check before it registers (check lost: %s)", async (isLost) => {
    const calls: string[] = [];
    let service: ServiceRegistration | undefined;
    const registration = new Registration(
      {
        registerService: async (registered) => void (calls.push("register"), (service = registered)),
        passTtl: async () => void calls.push("pass"),
        updateTtl: async (_, { status }) => {
          calls.push(status);
          if (service === undefined) throw new ConsulError("not-found", "agent.check.update", "unknown check");
        },
        deregisterService: async () => {},
        localService: async () => null,
      },
      5_000,
      () => 0,
    );
    const register = (network: OwnNetworkDiagnosis) => registration.register(verifiedBeacon(), network, NODE, signal);
    expect([await register(GOOD), calls.splice(0)]).toEqual([false, ["register", "pass", "passing"]]);
    if (isLost) service = undefined;
    expect([await register(BAD), calls.splice(0)]).toEqual([true, ["warning", "register", "pass", "warning"]]);
    expect(service?.otherChecks?.[0]?.notes).toContain("a loses packets");
  });

  test("still registers if the agent cannot store a changed Network check, as with a full disk", async () => {
    const registered: ServiceRegistration[] = [];
    const consul = {
      registerService: async (service: ServiceRegistration) => void registered.push(service),
      passTtl: async () => {},
      updateTtl: async () => {},
      deregisterService: async () => {},
      localService: async () => null,
    };
    const registration = new Registration(consul, 5_000, () => 0);
    await registration.register(verifiedBeacon(), GOOD, NODE, signal);
    consul.updateTtl = () => Promise.reject(new ConsulError("server", "agent.check.update", "no space left on device"));
    await expect(registration.register(verifiedBeacon(), BAD, NODE, signal)).rejects.toThrow("no space");
    expect(registered).toHaveLength(2);
  });
});
