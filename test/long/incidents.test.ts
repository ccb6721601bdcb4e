/**
 * Follows incidents from the fault to the webhook's last message, on real agents with ACLs and default timings. Four
 * clusters run side by side. Each scenario prints what happened, with the times.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { type ListedFault, listFaults, withIncidentTimes } from "../../src/cli/faults/fault-list.js";
import type { LocalClusterOptions } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import type { IncidentListing } from "../../src/features/incidents/listing.js";
import type { NomadStatus } from "../../src/features/steering/eligibility/nomad-status-fields.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, policyOf } from "../harness/cluster.js";
import { Haproxy, registerWeb } from "../harness/haproxy.js";
import { drop, dropAbove, PROBE_PORT, repair, roundTripLoss } from "../harness/lab-faults.js";
import { pageOf } from "../harness/lab-outputs.js";
import { missing } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { networkOf } from "../harness/network-check.js";
import { NotifiedCluster, URL_SECRET } from "../harness/notified-cluster.js";
import { sidecarOf } from "../harness/observe.js";
import type { Received } from "../harness/webhook.js";

const MINUTE_MS = 60_000;
const skipReason = missing("nft", "haproxy", "jq", "curl") ?? (await whyNoNamespaces());

interface Faults {
  faults: { id: string | null; kind: string; nodes: string[]; untilMs: number | null; actions: { what: string }[] }[];
  verdict: { findings: { kind: string; nodes: string[]; level: string }[] };
}

type Note = (text: string) => void;

function scenario(
  title: string,
  options: Partial<LocalClusterOptions>,
  play: (lab: NotifiedCluster, note: Note) => Promise<void>,
) {
  const run = async () => {
    const lab = new NotifiedCluster();
    const notes: [number, string][] = [];
    const note: Note = (text) => void notes.push([Date.now(), text]);
    try {
      await lab.start(options);
      await lab.writer();
      await within(3, async () => expect((await lab.run(1, ["cluster", "top"])).stdout).toContain("All 6 links"));
      await play(lab, note);
      const metrics = await sidecarOf(lab.node(1)).getText("/metrics");
      expect(lab.logs() + metrics).not.toContain(URL_SECRET);
    } catch (error) {
      note(
        `The sidecars logged:\n${lab
          .logs()
          .split("\n")
          .filter((line) => /incident|notif|Dependency/.test(line))
          .join("\n")}`,
      );
      throw error;
    } finally {
      for (const { atMs, sender, isAccepted, text } of lab.webhook.posts())
        notes.push([atMs, `${isAccepted ? "POST" : "refused POST"} from ${sender}: ${text}`]);
      const lines = notes
        .sort(([a], [b]) => a - b)
        .map(([atMs, text]) => `${new Date(atMs).toISOString().slice(11, 19)} ${text}`);
      process.stderr.write(`\n${title}\n${lines.join("\n")}\n`);
      await lab.end();
    }
  };
  if (skipReason === null) test.concurrent(`incidents: ${title}`, run, 25 * MINUTE_MS);
  else test.skip(`incidents: ${title} (not run here: ${skipReason})`, run);
}

function within<T>(minutes: number, attempt: () => T | Promise<T>): Promise<T> {
  return eventually(attempt, { timeoutMs: minutes * MINUTE_MS, everyMs: 3_000 });
}

/** Waits for the first accepted message with this status that `matches`. */
function message(lab: NotifiedCluster, status: string, matches: (one: Received) => boolean): Promise<Received> {
  return within(5, () => {
    const found = lab.messages().find((one) => one.status === status && matches(one));
    if (found === undefined) throw new Error(`no message with the status ${status} for ${String(matches)}`);
    return found;
  });
}

const about =
  (kind: string, ...numbers: number[]) =>
  (one: Received) =>
    one.finding?.kind === kind && one.finding.nodes.toSorted().join() === numbers.map((n) => `node-${n}`).join();
const withId =
  ({ id }: Received) =>
  (one: Received) =>
    one.id === id;
const statuses = (lab: NotifiedCluster, first: Received) =>
  lab
    .messages()
    .filter(withId(first))
    .map(({ status }) => status);

/** Drops only probes, so that Consul does not declare the node failed at random times. */
function losePackets(lab: NotifiedCluster, number: number): Promise<void> {
  const probes = async (port: string) =>
    drop([lab.hosts(number), lab.hostsExcept(number)], `udp ${port} ${PROBE_PORT} ${roundTripLoss(15)}`);
  return probes("dport").then(() => probes("sport"));
}

/** Creates a token with these ACL rules, and returns the variable that selects it. */
async function tokenWith(lab: NotifiedCluster, Name: string, Rules: string) {
  const put = (path: string, body: object) =>
    lab.node(1).consul.request(path, { method: "PUT", body: JSON.stringify(body) });
  await put("/v1/acl/policy", { Name, Rules });
  const { SecretID } = (await (await put("/v1/acl/token", { Policies: [{ Name }] })).json()) as { SecretID: string };
  writeFileSync(lab.path(Name), SecretID);
  return { CONSUL_HTTP_TOKEN_FILE: lab.path(Name) };
}

scenario(
  "a lossy node, Nomad's action, the repair, and the list after all sidecars have restarted",
  { nomad: true, sidecarEnv: () => ({ IBRL_NOMAD_ELIGIBILITY: "on" }) },
  async (lab, note) => {
    const env = Object.entries(lab.cluster.environment()).map(([name, value]) => `${name}=${value}`);
    const watch = ["watch", "-type=keyprefix", "-prefix=ibrl/v1/incidents/dc1/list/", "-shell=false"];
    const handler = [
      join(projectRoot(), "nomad/monitoring/on-incident.sh"),
      lab.path("told"),
      "tee",
      "-a",
      lab.path("mail"),
    ];
    await lab.space(1).start("watch", "env", ...env, lab.cluster.consulBinary.path, ...watch, ...handler);
    expect(await lab.run(2, ["notify", "test", "--notify-url-file", lab.path("url")])).toMatchObject({ code: 0 });

    await losePackets(lab, 3);
    note("node-3 loses 15 %");
    await within(3, async () => {
      const { verdict } = await lab.json<Faults>(4, "cluster", "faults");
      expect(verdict.findings).toMatchObject([{ kind: "loss", level: "bad", nodes: ["node-3"] }]);
    });
    note("the status line names the node");
    const shownAtMs = Date.now();
    const firing = await message(lab, "firing", about("loss", 3));
    expect(firing.atMs - shownAtMs).toBeLessThan(30_000);

    const held = { leader: expect.stringMatching(/^node-/), mode: "on", ineligible: [{ node: "node-3" }] };
    for (const source of [[], ["--consul"]])
      await within(4, async () =>
        expect((await lab.json<{ nomad: NomadStatus }>(4, "cluster", "list", ...source)).nomad).toMatchObject(held),
      );
    const { stdout } = await lab.run(2, ["cluster", "faults"]);
    note(stdout);
    expect(stdout).toMatch(/is the placement leader.*\nnode-3 is held ineligible since .*node-3 loses packets/);

    await repair(lab.hosts(1, 2, 3, 4));
    note("repaired");
    await message(lab, "resolved", withId(firing));
    const listed = async (number: number, ...source: string[]) =>
      (await lab.json<Faults>(number, "cluster", "faults", ...source)).faults.filter(({ id }) => id === firing.id);
    const before = await listed(1);
    expect(before).toMatchObject([{ untilMs: expect.any(Number), actions: [{ what: "ineligible" }] }]);
    await Promise.all(lab.cluster.nodes.map((node) => sidecarOf(node).restart()));
    note("all sidecars have restarted");
    await sleep(MINUTE_MS);
    const [known] = before;
    const same = [{ ...known, actions: expect.arrayContaining(known?.actions ?? []) }];
    expect([await listed(4), await listed(2, "--consul")]).toEqual([same, same]);
    note((await lab.run(4, ["cluster", "faults"])).stdout);
    note((await lab.run(4, ["cluster", "faults", "--id", firing.id])).stdout);
    expect(lab.messages().map(({ status }) => status)).toEqual(["test", "firing", "resolved"]);
    expect(readFileSync(lab.path("mail"), "utf8")).toMatch(
      new RegExp(`^firing ${firing.id}: .*\nresolved ${firing.id}: .*\n$`),
    );
  },
);

scenario(
  "loss and then large packets, each with one start, end and size that match the clock",
  {},
  async (lab, note) => {
    const dropLargePackets = (node: number) => dropAbove([lab.hosts(node), lab.hostsExcept(node)], 1_380);
    const trials = [
      { kind: "loss", begin: (node: number) => losePackets(lab, node), forMs: 122_000, toleranceMs: 15_000 },
      // Each of the six ends tests large packets every two minutes, and all can do so in the same minute.
      { kind: "large-packets", begin: dropLargePackets, forMs: 168_000, toleranceMs: 100_000 },
    ];
    const factsOf = ({ sinceMs, untilMs, worst, figures, text }: ListedFault) => ({
      sinceMs,
      untilMs,
      worst,
      figures,
      text,
    });
    const unharmedClients = new Set([3, 4, 2]);
    for (const { kind, begin, forMs, toleranceMs } of trials) {
      // A writer that drops large packets also reports that it cannot reach Consul. The next scenario tests that.
      const writer = await lab.writer();
      const node = [...unharmedClients].find((number) => number !== writer)!;
      unharmedClients.delete(node);
      await begin(node);
      const beganAtMs = Date.now();
      note(`${kind} begins on node-${node}`);
      await sleep(forMs);
      await repair(lab.hosts(1, 2, 3, 4));
      const repairedAtMs = Date.now();
      note("repaired");
      const resolved = await message(lab, "resolved", about(kind, node));
      const told = factsOf(resolved.finding as object as ListedFault);
      const errorsMs = [Number(told.sinceMs) - beganAtMs, Number(told.untilMs) - repairedAtMs];
      note(`the start and the end differ from the clock by ${errorsMs.join(" and ")} ms`);
      expect(errorsMs.filter((ms) => Math.abs(ms) > toleranceMs)).toEqual([]);

      const isIt = ({ id }: ListedFault): boolean => id === resolved.id;
      await within(2, async () => {
        const sidecar = sidecarOf(lab.node(1));
        const { faults } = await lab.json<{ faults: ListedFault[] }>(2, "cluster", "faults");
        const { verdict } = await pageOf({ sidecar });
        const { incidents } = await sidecar.getJson<IncidentListing>("/incidents");
        const listed = [faults, listFaults(verdict, incidents)].flatMap((all) => all.filter(isIt).map(factsOf));
        expect(listed).toEqual([told, told]);
        const [charted] = withIncidentTimes(verdict, incidents).ended.filter(({ finding }) => finding.kind === kind);
        expect(charted).toMatchObject({ sinceMs: told.sinceMs, untilMs: told.untilMs });
      });
      note((await lab.run(1, ["cluster", "faults"])).stdout);
    }
    expect(lab.messages().map(({ status }) => status)).toEqual(["firing", "resolved", "firing", "resolved"]);
  },
);

scenario("an MTU black hole at the writer, a flapping link, and the loss of Consul", {}, async (lab, note) => {
  for (const node of lab.cluster.nodes) await registerWeb(node.consul, { Port: 80 });
  const token = await tokenWith(lab, "proxy", `${policyOf("reader")}\nservice "web" { policy = "read" }`);
  const hypercore = { HYPERCORE: join(builtProject(), "bin/run.js") };
  const proxy = await Haproxy.start({ ...lab.cluster.environment(), ...token, ...hypercore }, lab.space(1).prefix);
  const writer = await lab.writer();
  try {
    await dropAbove([lab.hosts(writer), lab.hostsExcept(writer)], 1_380);
    note(`node-${writer} drops packets above 1,380 bytes`);
    await message(lab, "firing", about("large-packets", writer));
    const backups = () => readFileSync(proxy.backendFile, "utf8").match(/[\d.]+(?=:80 check.* backup)/g);
    await within(1, () => expect(backups()).toEqual([lab.node(writer).address]));
    note(`HAProxy avoids the node, and its check is ${(await networkOf(lab.node(1).consul, `node-${writer}`)).status}`);
  } finally {
    await proxy.stop();
  }
  const hole = await message(lab, "firing", about("large-packets", writer));
  await repair(lab.hosts(1, 2, 3, 4));
  note("repaired");
  await message(lab, "resolved", withId(hole));
  expect(statuses(lab, hole)).toEqual(["firing", "resolved"]);

  const seen = lab.messages().length;
  for (let outage = 0; outage < 5; outage++) {
    await drop([lab.hosts(2), lab.hosts(4)]);
    note("the link between node-2 and node-4 is cut for 20 s");
    await sleep(20_000);
    await repair(lab.hosts(2, 4));
    await sleep(25_000);
  }
  note((await lab.run(1, ["cluster", "faults"])).stdout);
  const flapping = lab.messages().slice(seen);
  expect(["firing", "firing,resolved,firing"]).toContain(flapping.map(({ status }) => status).join());
  expect(new Set(flapping.map(({ id }) => id)).size).toBe(1);

  const [sender, count, killedAtMs] = [await lab.writer(), lab.messages().length, Date.now()];
  lab.node(1).consul.kill("SIGKILL");
  note("the Consul server is killed");
  const blind = await message(
    lab,
    "firing",
    (one) => one.atMs > killedAtMs && about("consul-unreachable", sender)(one),
  );
  expect(blind.atMs - killedAtMs).toBeGreaterThan(MINUTE_MS);
  expect(lab.messages().slice(count)).toEqual([blind]);
  await lab.cluster.startNode(lab.node(1));
  await message(lab, "resolved", withId(blind));
});

scenario(
  "the death of the writer with a message pending, a silence, and the death of the silenced node",
  {},
  async (lab, note) => {
    const writer = await lab.writer();
    const lossy = writer === 3 ? 4 : 3;
    lab.webhook.setBroken(true);
    await losePackets(lab, lossy);
    note(`node-${lossy} loses 15 %, and the webhook is broken`);
    await within(4, () => expect(lab.webhook.posts().length).toBeGreaterThan(1));
    sidecarOf(lab.node(writer)).kill("SIGKILL");
    note(`the sidecar of node-${writer} is killed`);
    lab.webhook.setBroken(false);
    const loss = await message(lab, "firing", (one) => one.id === lab.webhook.posts()[0]?.id);
    expect(loss.sender).not.toBe(`node-${writer}`);
    const dead = await message(lab, "firing", (one) => one.text.includes(`The sidecar on node-${writer} is down`));
    await lab.cluster.startNode(lab.node(writer));
    await message(lab, "resolved", withId(dead));

    const operator = await tokenWith(lab, "operator", policyOf("operator"));
    const silence = async (...args: string[]) => {
      const { code, stdout, stderr } = await lab.run(1, ["silence", ...args], operator);
      note(`silence ${args.join(" ")}\n${stdout}${stderr}`);
      expect(code).toBe(0);
    };
    const add = ["add", `node-${lossy}`, "--kind", "loss", "--reason", "cable ordered", "--for"];
    const exitCode = async () => (await lab.run(1, ["cluster", "faults", "--fail-on", "bad"])).code;
    await silence(...add, "1m");
    await within(1, async () => expect(await exitCode()).toBe(0));
    expect(statuses(lab, loss)).toEqual(["firing"]);
    await within(2, () => expect(statuses(lab, loss)).toEqual(["firing", "firing"]));
    await silence(...add, "2d");
    const count = lab.messages().length;
    await sleep(40_000);
    note((await lab.run(1, ["cluster", "faults"])).stdout);
    expect([await exitCode(), lab.messages().length]).toEqual([0, count]);

    for (const program of [sidecarOf(lab.node(lossy)), lab.node(lossy).consul]) program.kill("SIGKILL");
    await lab.space(lossy).cut();
    const diedAtMs = Date.now();
    note(`node-${lossy} is dead`);
    await message(lab, "firing", (one) => one.atMs > diedAtMs && about("no-answer", lossy)(one));
    await sleep(MINUTE_MS);
    note((await lab.run(1, ["cluster", "faults"])).stdout);
    expect(
      lab
        .messages()
        .slice(count)
        .map(({ status }) => status),
    ).toEqual(["firing"]);
  },
);
