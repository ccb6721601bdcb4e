import { claimsOfUntimely } from "../../../../../src/beacon/diagnosis/causes/clocks.js";
import { clusterHealthOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import { adviceText, findingText } from "../../../../../src/beacon/diagnosis/wording.js";
import type { LinkFault, NodeState } from "../../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { nodeStates } from "../../../../../src/cli/listings/node-state.js";
import { NOW_MS, state } from "../../../../harness/records.js";
import { asVerified } from "../../../../harness/simulated-sidecar.js";

const START_MS = NOW_MS - 200_000;
const DEAD: LinkFault = { what: "no-answer", sinceMs: START_MS, lossRatio: 1 };

/** Each letter is a node that probes all others. */
function mesh(
  letters: string,
  faultOf: (from: string, to: string) => LinkFault | false,
  fields: Record<string, Partial<NodeState>> = {},
): NodeView[] {
  const names = letters.split("");
  const window = { startMs: START_MS, endMs: NOW_MS, watchedSinceMs: START_MS };
  const counts = { sent: 200, duplicates: 0, reordered: 0, longestBurst: 0 };
  return names.map((name) => {
    const links = names
      .filter((peer) => peer !== name)
      .map((peer) => {
        const faults = [faultOf(name, peer) || []].flat();
        return { peer, peerKey: peer, received: 200 * (1 - (faults[0]?.lossRatio ?? 0)), faults, ...window, ...counts };
      });
    const record = state({ node: name, issuedAtMs: NOW_MS, validityMs: 300_000, links, ...fields[name] });
    return {
      name,
      id: name,
      address: name,
      datacenter: "dc1",
      trust: "pinned",
      alive: true,
      state: asVerified(record),
    };
  });
}

const findingsIn = (nodes: NodeView[]) => clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }).findings;
const textsOf = (nodes: NodeView[]) => findingsIn(nodes).map(findingText);
const claim = (node: string, ...offsetsS: number[]) => ({
  clockClaims: offsetsS.map((s) => ({ node, offsetMs: 1_000 * s })),
});
const among =
  (group: string, fault = DEAD) =>
  (from: string, to: string) =>
    group.includes(from) && group.includes(to) && fault;

describe("clusterHealthOf: clocks", () => {
  test.each([
    ["abcd", { c: claim("c", -86_397) }, ["The clock of c is about 1 d behind."]],
    ["abcd", { a: claim("c", 9_000), b: claim("c", 48) }, ["The clock of c is about 50 s ahead."]],
    ["abcd", { a: claim("c", 90, 80, -70) }, []],
    ["ab", { b: claim("a", 297) }, ["The clocks of a and b differ by about 5 min."]],
    ["abcd", { a: claim("a", -40), b: claim("b", -40) }, ["The clocks of the nodes differ by about 40 s."]],
  ])("%s with %j", (names, claims, expected) => {
    expect(textsOf(mesh(names, () => false, claims))).toEqual(expected);
  });

  test("a node that signs no claim, and neither answers nor probes, is told to look at its clock", () => {
    const nodes = mesh("abcd", (_, to) => to === "c" && { ...DEAD, tcpPasses: true }).map((view) =>
      view.name === "c" ? { ...view, state: asVerified(state({ node: "c", issuedAtMs: NOW_MS - 100_000 })) } : view,
    );
    expect(findingsIn(nodes).map((one) => adviceText(one))).toEqual([expect.stringMatching(/^Check the clock/)]);
  });

  test("the table of nodes names the clock too", () => {
    expect(
      nodeStates(
        mesh("abc", () => false, { c: claim("c", -40) }),
        NOW_MS,
      )[2]?.text,
    ).toBe("wrong clock");
  });

  test("a wrong clock explains unanswered probes, but no loss and no outage that both ends sign", () => {
    const [slow, text] = [{ c: claim("c", -40) }, "The clock of c is about 40 s behind."];
    const towards = (fault: LinkFault) => textsOf(mesh("abcd", (_, to) => to === "c" && fault, slow));
    expect(towards({ ...DEAD, tcpPasses: true })).toEqual([text]);
    expect(towards({ ...DEAD, what: "loss", lossRatio: 0.25 })).toEqual(["c loses packets.", text]);
    expect(textsOf(mesh("abcd", among("ac"), slow))).toEqual([text, "a ↔ c does not answer."]);
  });
});

describe("claimsOfUntimely", () => {
  test("takes a claim from an expired state only while its offset makes the state current", () => {
    const slow = state({ issuedAtMs: NOW_MS - 7_200_000, validityMs: 300_000, ...claim("c", -7_200) });
    expect([100_000, 400_000].map((ms) => claimsOfUntimely(slow, NOW_MS + ms).length)).toEqual([1, 0]);
  });
});

describe("clusterHealthOf: firewalls", () => {
  const failing = (nodes: NodeView[]) =>
    nodes.map((view): NodeView => (view.name === "d" ? { ...view, alive: false, fault: { what: "node-down" } } : view));

  test.each(["abcd", "abcdx", "abcdxyz"])("a closed group in %s is one finding, whatever Consul says", (names) => {
    expect(textsOf(failing(mesh(names, among("abcd"))))).toEqual([
      "4 nodes reach Consul's servers, but not each other.",
    ]);
  });

  test("a member that has stopped publishing is down", () => {
    const nodes = failing(mesh("abcd", among("abcd"), { d: { issuedAtMs: NOW_MS - 160_000 } }));
    expect(textsOf(nodes)).toEqual(["d does not answer.", "3 nodes reach Consul's servers, but not each other."]);
  });

  test("a group in which TCP passes is told to open only the probe port", () => {
    expect(findingsIn(mesh("abcx", among("abc", { ...DEAD, tcpPasses: true }))).map((one) => adviceText(one))).toEqual([
      "In the firewall or security group between a, b and c, open the probe port (UDP 8862 by default).",
    ]);
  });

  test("two sides of a cut are no group", () => {
    const nodes = mesh("abcd", (from, to) => "ab".includes(from) !== "ab".includes(to) && DEAD);
    expect(findingsIn(nodes).map(({ scope }) => scope)).toEqual(["boundary"]);
  });

  test.each([
    [0, /firewall.*8301.*8862/],
    [90_000, /^Check the path/],
  ])("a link that died %i ms after its first probe gets the advice %s", (afterMs, advice) => {
    const found = findingsIn(mesh("abx", among("ab", { ...DEAD, sinceMs: START_MS + afterMs })));
    expect(found.map((one) => adviceText(one))).toEqual([expect.stringMatching(advice)]);
  });
});
