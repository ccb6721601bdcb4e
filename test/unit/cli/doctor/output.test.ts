import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import type { Examination } from "../../../../src/cli/doctor/examine.js";
import { doctorDocument, doctorText } from "../../../../src/cli/doctor/output.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { type SimulatedMember, simulateDoctor } from "../../../harness/simulated-doctor.js";

const PIPE = { columns: Infinity, color: false };
const DEAD = { lossRatio: 1, tcp: "blocked" } as const;
/** Returns six members, of which the first have these faults, and the others `rest`. */
const six = (faults: SimulatedMember[], rest: SimulatedMember = {}) =>
  Array.from({ length: 6 }, (_, i) => faults[i] ?? rest);
const examined = async (...given: Parameters<typeof simulateDoctor>) => (await simulateDoctor(...given)).examination;
const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(
  JSON.parse(readFileSync(join(projectRoot(), "schemas/doctor.schema.json"), "utf8")) as object,
);

/** Also checks the document against its schema. */
function findingsOf(examination: Examination): string[] {
  const document = doctorDocument(examination);
  expect(validate(JSON.parse(JSON.stringify(document))) ? [] : validate.errors).toEqual([]);
  return document.verdict.findings.map(({ text, proof, advice }) => `${text} ${proof} ${advice}`);
}

describe("doctorDocument", () => {
  test("says that Consul's quorum lacks the servers that do not answer", async () => {
    const failed = { ...DEAD, isFailed: true } as const;
    const examination = { ...(await examined(six([failed, failed]))), quorumLacks: ["node-2", "node-3"] };
    expect(findingsOf(examination)).toEqual([
      expect.stringContaining("failed. Without node-2 and node-3, too few servers are left for Consul's quorum."),
    ]);
  });

  test("is bad if a client has not returned from a power cut, although all members are good", async () => {
    const examination = { ...(await examined(six([]))), missingClients: ["birch"] };
    expect(doctorDocument(examination).verdict.level).toBe("bad");
    expect(findingsOf(examination)).toEqual([
      expect.stringMatching(/^birch is down\. It has not returned since an outage.*cluster retire birch/),
    ]);
  });

  test.each<[string, SimulatedMember[], RegExp]>([
    [
      "loss",
      six([{ lossRatio: 0.1 }]),
      /^node-2 loses packets\. ([789]|1[0-3])(\.\d)? % loss \(\d+ of \d+ pings\)\. Check node-2 first\.$/,
    ],
    [
      "a small MTU",
      six([{ mtu: 1_372 }]),
      /^node-2 drops large packets\. Packets over 1,372 bytes are lost\. Check the MTU/,
    ],
    [
      "a dead path",
      six([{ deadShare: 0.125 }]),
      /^node-2 has a bad path\. \d+(\.\d)? % of the flows fail\. Check the bond/,
    ],
    ["half of the paths dead", six([{ deadShare: 0.5 }]), /^node-2 has a bad path\./],
    ["blocked UDP", six([{ lossRatio: 1 }]), /^node-2 blocks Consul's gossip\. TCP works, but UDP does not\./],
    ["blocked TCP", six([{ tcp: "blocked" }]), /^node-2 drops TCP\. UDP works, but TCP does not\./],
    ["a dead node", six([{ ...DEAD, isFailed: true }]), /^node-2 does not answer\. Consul reports it as failed\./],
    ["a stopped agent", six([{ lossRatio: 1, tcp: "refused" }]), /^The Consul agent on node-2 is down\./],
    [
      "a frozen agent",
      six([{ lossRatio: 1, tcp: "hung" }]),
      /^The Consul agent on node-2 is running, but does not respond\./,
    ],
    [
      "an interruption",
      six([{ frozenMs: [[20_000, 45_000]] }]),
      /^node-2 was interrupted\. No answer for about 2\d s\./,
    ],
    [
      "two interruptions",
      six([
        {
          frozenMs: [
            [10_000, 22_000],
            [40_000, 52_000],
          ],
        },
      ]),
      /^node-2 is flapping\. 2 interruptions of up to 1\d s\./,
    ],
    [
      "an interruption of all links",
      six([], { frozenMs: [[20_000, 32_000]] }),
      /^This node, node-1, was interrupted\./,
    ],
    [
      "loss on all links",
      six([], { lossRatio: 0.1 }),
      /^This node, node-1, loses packets\. 6 of its 6 links are affected/,
    ],
    ["a small MTU on all links", six([], { mtu: 1_400 }), /^This node, node-1, drops large packets\..* 1,400 bytes/],
    ["a dead path on all links", six([], { deadShare: 0.25 }), /^This node, node-1, has a bad path\./],
    ["silence on all links", six([], DEAD), /^This node, node-1, reaches no other node\./],
  ])("names %s, and nothing else", async (_, members, sentences) => {
    expect(findingsOf(await examined(members))).toEqual([expect.stringMatching(sentences)]);
  });

  test("measures loss by TCP without the key, and says what the key would add", async () => {
    const examination = await examined(six([{ lossRatio: 0.2 }]), { hasKey: false });
    expect(findingsOf(examination)).toEqual([expect.stringMatching(/^node-2 loses packets\..* TCP handshakes\)/)]);
    const { notes, verdict } = doctorDocument(examination);
    expect(notes).toEqual([
      expect.stringContaining("With the key, the command also tests UDP, large packets and paths."),
    ]);
    expect(verdict.basis).toContain("Not tested: large packets, paths, UDP");
  });

  test("does not blame this node if the user has named the peers, and names its counters otherwise", async () => {
    const examination = await examined([{ lossRatio: 0.2 }, { lossRatio: 0.2 }]);
    expect(findingsOf({ ...examination, choice: { by: "name", total: 9 } })[0]).toMatch(
      /^node-\d and node-\d lose packets/,
    );
    const causes = [{ counter: "crc", device: "eth0", count: 4_100, sinceMs: 0, untilMs: 60_000 }];
    expect(findingsOf({ ...examination, counters: { read: ["crc"], causes } })[0]).toContain(
      "eth0 of node-1 has counted 4,100 CRC errors",
    );
  });

  test("is unknown, and not lossy, if a member replies with another key or the test was too short", async () => {
    const rotating = doctorDocument(await examined([{}, { hasOtherKey: true }]));
    expect(rotating).toMatchObject({
      verdict: { level: "unknown" },
      notes: [expect.stringContaining("a different gossip key")],
    });
    expect(doctorDocument(await examined([{}], { durationMs: 5_000 })).verdict.level).toBe("unknown");
  });

  test("would have seen a smaller loss in five minutes, and does see the loss that it states", async () => {
    const visible = async (durationMs: number) =>
      (await examined([{}], { durationMs })).members[0]?.visibleLossRatio ?? 1;
    const lossRatio = await visible(60_000);
    expect(await visible(300_000)).toBeLessThan(lossRatio / 2);
    let found = 0;
    for (let seed = 1; seed <= 10; seed += 1) found += findingsOf(await examined([{ lossRatio }], { seed })).length;
    expect(found).toBeGreaterThanOrEqual(5);
  });
});

describe("doctorText", () => {
  test("marks each round trip as an upper bound, but keeps the column a number in a pipe", async () => {
    const examination = await examined([{}, {}]);
    const [inTerminal, inPipe] = [120, Infinity].map((columns) => doctorText(examination, { columns, color: false }));
    expect(inTerminal).toMatch(/^node-2 .* ≤\d/m);
    expect(inPipe).not.toContain("≤");
    expect(inPipe).toMatch(/Slowest good link: at most \d[^]*RTT is an upper bound/);
  });

  test("has the sentence, then the table with the worst first, then what a sidecar needs", async () => {
    const examination = await examined([{}, { mtu: 1_400 }, {}]);
    const servers = [{ of: "Nomad", name: "node-4", address: "10.0.0.4", port: 4647, result: "blocked" }] as const;
    const paragraphs = doctorText({ ...examination, servers: [...servers] }, PIPE).split("\n\n");
    expect(paragraphs).toEqual([
      expect.stringMatching(/^node-3 drops large packets\./),
      "node-1 cannot reach Nomad's RPC port 4647 on node-4. A connection gets no reply.\n" +
        "Open TCP port 4647 in the firewalls between node-1 and node-4.",
      expect.stringMatching(
        /^1 of 3 links from node-1 is good\. A test from one node cannot show whether the peer or the path/,
      ),
      expect.stringMatching(
        /^NODE .*\nnode-3 .* 1400 .*\nnode-4 .* 4647 blocked\nnode-2 .* 1500 .* -\nRTT is an upper bound.*$/,
      ),
      expect.stringMatching(
        /needs no token.* free: UDP 8862\. Nomad was not found.*\n {2}hypercore sidecar --beacon-events off$/,
      ),
    ]);
  });

  test("says that it took a sample, which token a sidecar needs, and where sidecars run", async () => {
    const examination = await examined([{}], { durationMs: 1_000 });
    const text = (changes: Partial<Examination>): string => doctorText({ ...examination, ...changes }, PIPE);
    expect(text({ choice: { by: "sample", total: 900 } })).toContain("1 of 900 members were tested");
    expect(text({ agent: { ...examination.agent, hasAcls: true } })).toContain("hypercore acl render --node node-1 ");
    expect(text({ sidecars: ["node-1", "node-2"] })).toMatch(
      /Sidecars run on 2 nodes already.*\n {2}hypercore cluster links$/,
    );
  });
});
