/** Tests on real agents that messages survive a refusal, a change of sender and an update, and that their failure shows. */
import type { IncidentListing } from "../../src/features/incidents/listing.js";
import { eventually } from "../harness/cluster.js";
import { drop, PROBE_PORT, repair } from "../harness/lab-faults.js";
import { missing, testUnless } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { NotifiedCluster } from "../harness/notified-cluster.js";
import { sidecarOf } from "../harness/observe.js";
import { startPrometheus } from "../harness/prometheus.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import type { Received } from "../harness/webhook.js";

const TIMEOUT_MS = 1_200_000;
const test = testUnless(
  missing("nft", "curl", "prometheus") ?? whyNoRelease(LAST_RELEASE) ?? (await whyNoNamespaces()),
);
let lab: NotifiedCluster;

const soon = <T>(attempt: () => T | Promise<T>) => eventually(attempt, { timeoutMs: 300_000, everyMs: 3_000 });
const sidecar = (number: number) => sidecarOf(lab.node(number));
const cutLink = (a: number, b: number) => drop([lab.hosts(a), lab.hosts(b)], `udp dport ${PROBE_PORT}`);
const statusLine = async (...source: string[]) =>
  (await lab.run(1, ["cluster", "top", ...source])).stdout.replaceAll("\n", " ");

function heard(text: RegExp): Promise<Received> {
  return soon(() => {
    const found = lab.messages().find((one) => text.test(one.text));
    if (found === undefined) throw new Error(`no message matches ${text}`);
    return found;
  });
}

beforeEach(async () => {
  await (lab = new NotifiedCluster()).start();
  await lab.writer();
  await soon(async () => expect(await statusLine()).toContain("All 6 links"));
}, TIMEOUT_MS);

afterEach(async () => {
  for (const { atMs, sender, isAccepted, text } of lab.webhook.posts())
    process.stderr.write(
      `${new Date(atMs).toISOString()} ${sender} ${isAccepted ? "sent" : "failed"}: ${text.split("\n")[0]}\n`,
    );
  await lab.end();
}, TIMEOUT_MS);

test(
  "pager: a refused message blocks neither the repair, nor a second fault, nor the sender's death",
  async () => {
    lab.webhook.refuse("node-1");
    await cutLink(1, 2);
    await heard(/^FIRING.*rejected the full text/);
    lab.webhook.refuse(undefined);
    await repair(lab.hosts(1, 2));
    expect((await heard(/^RESOLVED/)).id).toBe(lab.webhook.posts()[0]?.id);
    await cutLink(3, 4);
    await heard(/^FIRING.*node-[34].*node-[34]/);
    const writer = await lab.writer();
    sidecar(writer).kill("SIGKILL");
    await heard(new RegExp(`FIRING.*The sidecar on node-${writer} is down`));
  },
  TIMEOUT_MS,
);

test(
  "pager: while the receiver is down, the senders take turns, and Prometheus and the status line say so",
  async () => {
    const targets = [1, 2, 3, 4].map((n) => sidecar(n).httpAddr);
    const query = await startPrometheus(lab.space(5), lab.folder, targets);
    const alerts = () => query('ALERTS{alertstate="firing"}');

    lab.webhook.setBroken(true);
    await cutLink(1, 2);
    await soon(async () => expect(await alerts()).toContain("IbrlMessagesNotSent"));
    expect(await alerts()).not.toContain("IbrlNoIncidentWriter");
    expect(new Set(lab.webhook.posts().map(({ sender }) => sender)).size).toBe(3);
    for (const source of [[], ["--consul"]])
      await soon(async () => expect(await statusLine(...source)).toContain("not being delivered"));
    lab.webhook.setBroken(false);
    await heard(/FIRING/);
    await soon(async () => expect(await statusLine()).not.toContain("not being delivered"));
  },
  TIMEOUT_MS,
);

test(
  "pager: writers of this release and of the last one read and continue each other's incidents",
  async () => {
    const current = await lab.writer();
    const old = current === 2 ? 3 : 2;
    sidecar(old).project = await builtRelease(lab.folder, LAST_RELEASE);
    await sidecar(old).restart();
    await drop([lab.hostsExcept(old), lab.hosts(5)]);
    await cutLink(1, 4);
    const firing = await heard(/^FIRING.*node-[14].*node-[14]/);
    expect(firing.sender).toBe(`node-${old}`);
    const listed = async (number: number) =>
      (await sidecar(number).getJson<IncidentListing>(`/incidents?id=${firing.id}`)).incidents;
    await soon(async () => expect(await listed(current)).toMatchObject([{ told: { sent: 1 } }]));
    await soon(async () => expect(await listed(current)).toEqual(await listed(old)));

    sidecar(old).kill("SIGKILL");
    await repair(lab.hosts(1, 2, 3, 4, 5));
    await heard(new RegExp(`RESOLVED[^]*${firing.id}`));
    await lab.cluster.startNode(lab.node(old));
    await soon(async () => expect(await listed(old)).toMatchObject([{ told: { status: "resolved", sent: 2 } }]));
  },
  TIMEOUT_MS,
);
