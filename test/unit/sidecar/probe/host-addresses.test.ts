/** Tests where the probe ports are bound, and which address is published for them. */
import { OwnProblems } from "../../../../src/sidecar/self/own-problems.js";
import {
  type ConfiguredAddresses,
  AddressWatch,
  hostAddresses,
  isAgentOnThisHost,
  isOnThisHost,
} from "../../../../src/sidecar/probe/host-addresses.js";
import { manualClock } from "../../../harness/manual-clock.js";

const MEMBER = "10.99.0.5";
const at = (host: string, port = 8862) => ({ host, port });

describe("hostAddresses", () => {
  test.each<[string, Partial<ConfiguredAddresses>, readonly string[], { listen: object; contact: string | undefined }]>(
    [
      ["uses the agent's address without flags", {}, [MEMBER], { listen: at(MEMBER), contact: MEMBER }],
      ["binds the wildcard behind 1:1 NAT", {}, ["10.98.0.5"], { listen: at("0.0.0.0"), contact: MEMBER }],
      [
        "binds the IPv6 wildcard behind 1:1 NAT",
        { member: "fd00::5" },
        ["fd01::5"],
        { listen: at("::"), contact: "fd00::5" },
      ],
      [
        "binds a given wildcard, but does not publish it",
        { bind: at("0.0.0.0", 9000) },
        [MEMBER],
        { listen: at("0.0.0.0", 9000), contact: MEMBER },
      ],
      [
        "changes a wildcard to the family of the agent's address",
        { bind: at("::") },
        [MEMBER],
        { listen: at("0.0.0.0"), contact: MEMBER },
      ],
      [
        "does not publish the bound address behind NAT",
        { bind: at("10.98.0.5") },
        ["10.98.0.5"],
        { listen: at("10.98.0.5"), contact: MEMBER },
      ],
      [
        "publishes the bound address on a host with two networks",
        { bind: at("172.16.0.5") },
        [MEMBER, "172.16.0.5"],
        { listen: at("172.16.0.5"), contact: "172.16.0.5" },
      ],
      [
        "prefers the advertised address to all others",
        { bind: at("10.98.0.5"), advertise: "192.0.2.7" },
        ["10.98.0.5"],
        { listen: at("10.98.0.5"), contact: "192.0.2.7" },
      ],
      [
        "does not publish a bound loopback address",
        { bind: at("127.0.0.1") },
        [MEMBER],
        { listen: at("127.0.0.1"), contact: undefined },
      ],
      [
        "does not publish an advertised loopback address",
        { advertise: "127.0.0.1" },
        [MEMBER],
        { listen: at(MEMBER), contact: undefined },
      ],
      [
        "publishes a loopback address in a cluster on loopback",
        { member: "127.0.0.3", bind: at("127.0.0.3", 9003) },
        ["127.0.0.3"],
        { listen: at("127.0.0.3", 9003), contact: "127.0.0.3" },
      ],
    ],
  )("%s", (_, given, here, expected) => {
    const inputs = { member: MEMBER, advertise: undefined, bind: undefined, ...given };
    expect(hostAddresses(inputs, (address) => here.includes(address))).toEqual({
      host: inputs.advertise ?? inputs.member,
      ...expected,
    });
  });
});

describe("isOnThisHost", () => {
  test("accepts loopback addresses and rejects those of documentation networks", () => {
    expect(["127.0.0.1", "127.0.0.9", "::1", "0:0:0::1", "192.0.2.1", "2001:db8::1"].map(isOnThisHost)).toEqual([
      true,
      true,
      true,
      true,
      false,
      false,
    ]);
  });
});

describe("OwnProblems", () => {
  test("logs a problem when it begins, changes and ends, and lists it with its remedy while it lasts", () => {
    const logged: [string, string][] = [];
    const log = (level: string) => (_: object, text: string) => void logged.push([level, text]);
    const clock = manualClock(5_000);
    const problems = new OwnProblems({ error: log("error"), info: log("info") }, clock);
    problems.set("port", undefined);
    problems.set("other-process", "");
    clock.ms += 3_000;
    problems.set("other-process", "");
    expect(problems.list()).toEqual([
      {
        source: "this-host",
        reason: "refused",
        detail: "This host is not in the cluster: another sidecar uses its key. Stop that one, then restart this one.",
        sinceMs: 5_000,
        forMs: 3_000,
      },
    ]);
    problems.set("port", "first");
    problems.set("port", "second");
    problems.set("port", undefined);
    expect(problems.list()).toHaveLength(1);
    expect(logged.map(([level, text]) => `${level} ${text.slice(0, 30)}`)).toEqual([
      "error This host is not in the cluste",
      "error This host is not measured: fir",
      "error This host is not measured: sec",
      "info This host's problem is over",
    ]);
  });
});

describe("isAgentOnThisHost", () => {
  test.each([
    ["on loopback, behind NAT", { host: "127.0.0.1" }, ["127.0.0.1"], true],
    ["at a wildcard", { host: "0.0.0.0" }, [], true],
    ["at a socket", { host: "localhost", socketPath: "/run/consul.sock" }, [], true],
    ["at a dummy interface, behind NAT", { host: "169.254.1.1" }, ["169.254.1.1"], true],
    ["behind a proxy, with this host's address", { host: "10.99.0.9" }, [MEMBER], true],
    ["on another host", { host: MEMBER }, ["10.99.0.6"], false],
  ])("classifies an agent %s", async (_, http, here, expected) => {
    const isHere = (address: string) => here.some((own) => own === address);
    expect(await isAgentOnThisHost({ socketPath: null, ...http }, MEMBER, isHere)).toBe(expected);
  });

  test("resolves a host name", async () => {
    expect(await isAgentOnThisHost({ host: "localhost", socketPath: null }, "192.0.2.1")).toBe(true);
  });
});

describe("AddressWatch", () => {
  test("reports a lost address until it is back, or until the agent has another one", async () => {
    const problems = new OwnProblems();
    let here: string[] = [];
    const watch = new AddressWatch(problems, async (address) => here.includes(address));
    const after = async (addresses: string[], member = MEMBER) => {
      here = addresses;
      await watch.check(member);
      return problems.list().map(({ detail }) => detail?.split(":")[0]);
    };
    const lost = [`This host has lost its address ${MEMBER}`];
    expect(await after([MEMBER])).toEqual([]);
    expect(await after([])).toEqual(lost);
    expect(await after(["10.99.0.6"])).toEqual(lost);
    expect(await after([MEMBER])).toEqual([]);
    expect(await after([])).toEqual(lost);
    expect(await after([], "10.99.0.7")).toEqual([]);
  });

  test.each(["127.0.0.1", "192.0.2.1"])(
    "reports nothing for %s, which the host has either always or never",
    async (member) => {
      const problems = new OwnProblems();
      const watch = new AddressWatch(problems);
      await watch.check(member);
      await watch.check(member);
      expect(problems.list()).toEqual([]);
    },
  );
});
