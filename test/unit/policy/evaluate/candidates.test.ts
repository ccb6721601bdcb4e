/** Tests how NodeViews become candidates: values and hashes of verified records, links, copies, disputes and prices. */
import type { SignedLinkReport } from "../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { buildCandidates } from "../../../../src/policy/evaluate/candidates.js";
import { decide } from "../../../../src/policy/decide.js";
import type { PolicyInputs } from "../../../../src/policy/evaluate/policy-inputs.js";
import { evaluator } from "../../../harness/candidates.js";
import { exchange, linkReportAbout, linkedView, recordOf, reflectorLinkReport } from "../../../harness/links.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { identity, NOW_MS, verifiedState, workload } from "../../../harness/records.js";

const NO_INPUTS: PolicyInputs = { targets: [], copies: [], disputedLinks: false };
const at = { nowMs: NOW_MS };
const keyOf = (key: number) => Buffer.from(identity(key).publicKey).toString("hex");

function linkReport(peer: number, p50Us: number): SignedLinkReport {
  return {
    peerKey: keyOf(peer),
    peer: `node-${String(peer)}`,
    startMs: NOW_MS - 60_000,
    endMs: NOW_MS - 1_000,
    sent: 100,
    received: 99,
    rtt: { minUs: p50Us, p50Us, p95Us: p50Us, p99Us: p50Us },
    duplicates: 0,
    reordered: 0,
    longestBurst: 1,
  };
}

/** Returns a view whose state has these links, and one running allocation of each of these jobs. */
function view(
  key: number,
  {
    links = [],
    jobs = [],
    datacenter = "dc1",
  }: { links?: SignedLinkReport[]; jobs?: string[]; datacenter?: string } = {},
) {
  const node = `node-${String(key)}`;
  const workloads = jobs.map((job, i) => ({ ...workload(i), job }));
  return fullView({
    name: node,
    key,
    view: { datacenter, state: verifiedState({ node, links, workloads }, identity(key)) },
  });
}

describe("buildCandidates", () => {
  test("copies a trusted node's values and hashes from its records", () => {
    const node = fullView({ without: ["jitterUs"] });
    expect(buildCandidates([node], NO_INPUTS, at)).toEqual([
      {
        node: "node-1",
        datacenter: "dc1",
        trust: "pinned",
        alive: true,
        publicKey: keyOf(1),
        beaconHash: node.beacon?.hash,
        stateHash: node.state?.hash,
        latencyUs: 12_350,
        latencyEstimated: false,
        jitterUs: undefined,
        lossPpm: 0,
        queueDepth: 3,
        priceMicroUsdPerGb: 10_000,
        reputationPpm: 1_000_000,
        declaredReputationPpm: 1_000_000,
        capabilities: ["container", "vm"],
        workloads: 2,
        disputedLinks: undefined,
        links: [],
        copies: [],
      },
    ]);
  });

  test.each([bareView("node-9"), fullView({ name: "node-9", view: { trust: "pin-conflict" } })])(
    "gives an untrusted node no values, whatever its view contains (%#)",
    (node) => {
      const [candidate] = buildCandidates([node], NO_INPUTS, at);
      const {
        latencyUs,
        queueDepth,
        priceMicroUsdPerGb,
        reputationPpm,
        declaredReputationPpm,
        capabilities,
        beaconHash,
        publicKey,
      } = candidate ?? {};
      expect([
        latencyUs,
        queueDepth,
        priceMicroUsdPerGb,
        reputationPpm,
        declaredReputationPpm,
        capabilities,
        beaconHash,
        publicKey,
      ]).toEqual(Array(8).fill(undefined));
    },
  );

  test("finds the link to a node or a service's nearest node, with 0 for the node itself and unknown if unprobed", () => {
    const nodes = [view(1), view(2), view(3, { links: [linkReport(1, 4_000), linkReport(2, 1_000)] }), view(4)];
    const inputs: PolicyInputs = {
      ...NO_INPUTS,
      targets: [{ node: "node-1" }, { service: "db" }, { service: "nowhere" }],
    };
    const [first, , third, fourth] = buildCandidates(nodes, inputs, {
      ...at,
      services: new Map([["db", [{ node: "node-1" }, { node: "node-2" }]]]),
    });
    expect(first?.links[0]).toEqual({ state: "here", latencyUs: 0, lossPpm: 0 });
    expect(third?.links).toEqual([
      { state: "unconfirmed", latencyUs: 4_000, lossPpm: 10_000 },
      { state: "unconfirmed", latencyUs: 1_000, lossPpm: 10_000 },
      { state: "unknown", latencyUs: undefined, lossPpm: undefined },
    ]);
    expect(fourth?.links[0]).toMatchObject({ state: "unknown", latencyUs: undefined });
  });

  test("counts a dispute for both ends if their reports conflict, but not if only their medians differ", () => {
    const exchanges = Array.from({ length: 64 }, (_, sequence) => exchange(sequence));
    const other = exchanges.map((one) => (one.sequence === 5 ? { ...one, sent: one.sent + 1n } : one));
    const nodes = (incoming: typeof exchanges, rttUs: number) => [
      linkedView(1, [linkReportAbout(2, { outgoing: recordOf(exchanges, 64) })]),
      linkedView(2, [reflectorLinkReport(1, recordOf(incoming, 64))]),
      linkedView(3, [linkReportAbout(4)]),
      linkedView(4, [linkReportAbout(3, { rtt: { minUs: rttUs, p50Us: rttUs, p95Us: rttUs, p99Us: rttUs } })]),
    ];
    const disputes = (views: NodeView[]) =>
      buildCandidates(views, { ...NO_INPUTS, disputedLinks: true }, at).map(({ disputedLinks }) => disputedLinks);
    expect(disputes(nodes(other, 10_000))).toEqual([1, 1, 0, 0]);
    expect(disputes(nodes(exchanges, 90_000))).toEqual([0, 0, 0, 0]);
  });

  test("counts a job's copies per node, per datacenter and within a latency", () => {
    const nodes = [
      view(1, { jobs: ["web-1", "db"] }),
      view(2, { jobs: ["web-2"], links: [linkReport(1, 1_000), linkReport(3, 1_000)] }),
      view(3, { links: [linkReport(1, 90_000)] }),
      view(4, { jobs: ["web-1"], datacenter: "dc2" }),
      fullView({ name: "node-5", key: 5, workloads: null }),
    ];
    const inputs: PolicyInputs = {
      ...NO_INPUTS,
      copies: [
        { by: "node", jobs: ["web-*"] },
        { by: "datacenter", jobs: ["web-*"] },
        { by: "link", nearerThanUs: 2_000, jobs: ["db"] },
      ],
    };
    expect(buildCandidates(nodes, inputs, at).map(({ copies }) => copies)).toEqual([
      [1, 2, 1],
      [1, 2, 1],
      [0, 2, 0],
      [1, 1, undefined],
      [undefined, undefined, undefined],
    ]);
  });

  test("lets decide() choose a node near a service and away from the job's own copies", async () => {
    const nodes = [
      view(1, { jobs: ["db"] }),
      view(2, { links: [linkReport(1, 1_000)], jobs: ["web"] }),
      view(3, { links: [linkReport(1, 3_000)] }),
      view(4, { links: [linkReport(1, 90_000)] }),
    ];
    const spawn = evaluator({
      rules: { links: [{ service: "postgres", max_latency_ms: 5 }], anti_affinity: {} },
      scoring: { link_weight: 1 },
    });
    const decision = await decide({
      nodes,
      policies: { spawn },
      nowMs: NOW_MS,
      request: { job: "web" },
      services: new Map([["postgres", [{ node: "node-1" }]]]),
    });
    expect(decision.all().map(({ candidate: { node }, place }) => [node, place])).toEqual(
      [
        ["node-1", 1],
        ["node-3", 2],
        ["node-2", undefined],
        ["node-4", undefined],
      ].sort(byPlaceThenKey(nodes)),
    );
  });

  /** Sorts by rank, and excluded nodes by public key. */
  function byPlaceThenKey(nodes: ReturnType<typeof view>[]) {
    const key = (name: unknown) => nodes.find((node) => node.name === name)?.beacon?.key.hex ?? "";
    return ([a, placeA]: unknown[], [b, placeB]: unknown[]) =>
      Number(placeA ?? 99) - Number(placeB ?? 99) || (key(a) < key(b) ? -1 : 1);
  }

  test.each([
    [{ to: "internet" }, 90_000, undefined],
    [{ to: "internet", direction: "in" }, 0, undefined],
    [{ to: "range", range: "db", direction: "in" }, 4_000, undefined],
    [{ to: "other-datacenter" }, 10_000, true],
  ] as const)("prices %j at %d on a node without a base price, with the unset mark %s", (part, price, isDefault) => {
    const prices = {
      internet: 90_000,
      ranges: [{ name: "db", microUsdPerGb: 4_000 }],
      incoming: [{ name: "internet", microUsdPerGb: 0 }],
    };
    const node = fullView({ beacon: { isDefaultPrice: true }, view: { state: verifiedState({ prices }) } });
    const [candidate] = buildCandidates([node], { ...NO_INPUTS, traffic: [{ share: 1, ...part }] }, at);
    expect([candidate?.priceMicroUsdPerGb, candidate?.isDefaultPrice]).toEqual([price, isDefault]);
  });

  test("computes a node's price from the destinations of the workload's traffic", () => {
    const prices = { "same-zone": 0, "other-zone": 10_000, internet: 90_000 } as const;
    const nodeInZone = (key: number, zone: string | undefined, more: object = {}) =>
      fullView({
        name: `node-${String(key)}`,
        key,
        view: {
          state: verifiedState(
            { node: `node-${String(key)}`, ...(zone === undefined ? {} : { zone }), prices, ...more },
            identity(key),
          ),
        },
      });
    const nodes = [
      nodeInZone(1, "a"),
      nodeInZone(2, "a"),
      nodeInZone(3, "b"),
      nodeInZone(4, undefined),
      nodeInZone(5, "b", { prices: undefined }),
    ];
    const priced = (traffic: PolicyInputs["traffic"]) =>
      buildCandidates(
        nodes,
        { ...NO_INPUTS, traffic },
        {
          ...at,
          services: new Map([
            ["db", [{ node: "node-1" }]],
            [
              "pg[tag=rw]",
              [
                { node: "node-1", tags: ["ro"] },
                { node: "managed", zone: "b", tags: ["rw"] },
              ],
            ],
            ["dbs", [{ node: "node-1" }, { node: "node-3" }]],
          ]),
        },
      ).map(({ priceMicroUsdPerGb }) => priceMicroUsdPerGb);
    expect(priced(undefined)).toEqual([10_000, 10_000, 10_000, 10_000, 10_000]);
    expect(priced([{ to: "internet", share: 3 }])).toEqual([90_000, 90_000, 90_000, 90_000, 10_000]);
    // The measured zone counts for a node that signs none, and for nodes that a report does not name.
    expect(priced([{ to: { node: "node-4" }, zone: "a", share: 1 }])).toEqual([0, 0, 10_000, 0, 10_000]);
    expect(priced([{ to: "unknown", zone: "b", share: 1 }])).toEqual([10_000, 10_000, 0, 10_000, 10_000]);
    // Traffic to the same node is free.
    expect(priced([{ to: { service: "db" }, share: 1 }])).toEqual([0, 0, 10_000, 10_000, 10_000]);
    expect(priced([{ to: { service: "dbs" }, share: 1 }])).toEqual([0, 0, 0, 10_000, 10_000]);
    expect(
      priced([
        { to: { node: "node-1" }, share: 3 },
        { to: "internet", share: 1 },
      ]),
    ).toEqual([22_500, 22_500, 30_000, 30_000, 10_000]);
    // A stand-in does not get the free traffic of a host: node-5 has only its base price.
    expect(priced([{ to: { service: "pg[tag=rw]" }, share: 1 }])).toEqual([10_000, 10_000, 0, 10_000, 10_000]);
    expect(priced([{ to: { service: "nowhere" }, share: 1 }])).toEqual([10_000, 10_000, 10_000, 10_000, 10_000]);
  });
});
