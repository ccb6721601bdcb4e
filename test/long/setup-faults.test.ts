/** Tests mistakes in the set-up of hosts that look like faults of the network, with default settings and beside the last release. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { statusLineOf } from "../../src/cli/faults/status-line.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { drop, repair } from "../harness/lab-faults.js";
import { pageOf } from "../harness/lab-outputs.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { Webhook } from "../harness/webhook.js";

const test = testUnless(whyNoLab ?? missing("nft") ?? whyNoRelease(LAST_RELEASE));
const TEST_TIMEOUT_MS = 840_000;
const WITHIN = { timeoutMs: 200_000, everyMs: 3_000 };
const HOLD_CONNECTIONS = `for (let i = 0; i < 70; i++) (function hold() {
  http.get("http://127.0.0.1:8500/v1/kv/a?index=99999999", (response) => response.resume())
    .on("error", () => {}).on("close", () => setTimeout(hold, 500));
})();`;

let folder: RunFolder | undefined;
let lastRelease: Promise<string> | undefined;
afterAll(() => folder?.remove());

describe.each(["1.7.3", "pinned"])("Consul %s", (version) => {
  let lab: Lab;
  let webhook: Webhook;
  const host = (number: number): Host => lab.hosts[number - 1] as Host;
  afterEach(() => lab.end(), 60_000);

  /** Creates hosts that run nothing yet. The host `old` has the last release. */
  async function create(hosts: number, { old = 0, servers = 1 } = {}): Promise<void> {
    const choice =
      version === "pinned"
        ? { IBRL_AGENTS_PINNED: "1" }
        : { IBRL_AGENTS: "conda", IBRL_AGENTS_PINNED: "", CONSUL_BIN: "" };
    const consul = { performance: { raft_multiplier: 5 } };
    lab = await Lab.start(0, { spare: hosts, servers, consul, agentsEnv: { ...process.env, ...choice } });
    folder ??= testRunFolder();
    const [{ router }, urlFile] = [host(1), join(folder.path, "url")];
    webhook = new Webhook(folder.path);
    writeFileSync(urlFile, `${await webhook.start(router)}hook`);
    for (const one of lab.hosts) {
      if (one.number === old) one.project = await (lastRelease ??= builtRelease(folder, LAST_RELEASE));
      one.flags.push(`--notify-url-file=${urlFile}`);
    }
  }

  function messages(): string[] {
    return webhook.messages().map(({ text }) => text.replaceAll("`", ""));
  }

  async function statusOn(one: Host): Promise<string> {
    const { verdict, atMs } = await pageOf(one);
    const { suspect, proof, advice } = statusLineOf(verdict, atMs);
    return `${suspect} ${proof} ${advice}`;
  }

  const says = (one: Host, text: RegExp) => eventually(async () => expect(await statusOn(one)).toMatch(text), WITHIN);
  const hasTold = (...texts: RegExp[]) =>
    eventually(async () => expect(messages()).toEqual(texts.map((text) => expect.stringMatching(text))), WITHIN);
  const headlineOf = async (one: Host, ...command: string[]): Promise<string> =>
    (await one.json<{ verdict: { suspect: string } }>(...command)).verdict.suspect;

  test(
    "clocks: a node that starts behind is named with each offset, in one message",
    async () => {
      await create(4, { old: 2 });
      host(3).setClock("-240");
      await Promise.all(lab.hosts.map((one) => one.start()));
      const firing = /FIRING.*The clock of host-3 is about 4 min behind/;
      await hasTold(firing);
      await sleep(45_000);
      for (const [offset, words] of [
        ["-240", "4 min behind"],
        ["-1d", "1 d behind"],
        ["-30", "[23]0 s behind"],
        ["+30", "[23]0 s ahead"],
        ["+1d", "1 d ahead"],
      ] as const) {
        host(3).setClock(offset);
        const headline = new RegExp(`The clock of host-3 is about ${words}\\.`);
        for (const reader of [host(1), host(3)]) {
          await says(reader, headline);
          expect(await statusOn(reader)).not.toMatch(/firewall|cut off/);
        }
        for (const source of [[], ["--consul"]])
          expect(await headlineOf(host(4), "cluster", "links", ...source)).toMatch(headline);
      }
      host(3).setClock("+0");
      await hasTold(firing, /RESOLVED.*The clock of host-3/);
      await says(host(1), /are good|is good again/);
      expect((await host(2).run("cluster", "faults")).stdout).toContain("The clock of host-3 was");
    },
    TEST_TIMEOUT_MS,
  );

  test(
    "clocks: two nodes get their difference, and a third shows that the one of the last release is ahead",
    async () => {
      await create(3, { old: 2 });
      host(2).setClock("+7m");
      await Promise.all([host(1).start(), host(2).start()]);
      await says(host(1), /^The clocks of host-1 and host-2 differ by about 7 min\./);
      await host(3).start();
      await says(host(3), /^The clock of host-2 is about 7 min ahead\./);
      expect(messages().join()).not.toMatch(/firewall|clock of host-[13]/);
    },
    TEST_TIMEOUT_MS,
  );

  for (const [servers, clients, hasSidecar] of [
    [1, 4, true],
    [3, 3, false],
    [1, 4, false],
  ] as const)
    test(
      `firewall: ${clients} clients of ${servers} servers ${hasSidecar ? "with" : "without"} sidecars are one finding`,
      async () => {
        await create(servers + clients, { servers, old: servers + 1 });
        const [group, reader] = [lab.hosts.slice(servers), host(servers + clients)];
        await drop([group, group]);
        await Promise.all(
          lab.hosts.map((one) => (hasSidecar || group.includes(one) ? one.start() : one.agent.start())),
        );
        expect(await headlineOf(reader, "doctor", "--for", "30s")).toContain("but no other client");
        const firing = /FIRING.* nodes reach Consul's servers, but not each other.*8301.*8862/s;
        await hasTold(firing);
        await sleep(60_000);
        expect(await statusOn(reader)).toMatch(new RegExp(`^${clients} nodes reach Consul's servers`));
        await repair(group);
        await hasTold(firing, /RESOLVED.* nodes could not reach each other/);
      },
      TEST_TIMEOUT_MS,
    );

  test(
    "agent: its limit of connections, a cloned node ID and an address that a join cannot reach",
    async () => {
      await create(4);
      const [full, clone, blocked] = [host(2), host(3), host(4)];
      for (const { consul } of [full, clone]) consul["node_id"] = "5d1c7e0a-41b2-4c6f-9a83-27e9b0f4d615";
      for (const { consul } of [clone, blocked]) consul["retry_interval"] = "30s";
      full.consul["limits"] = { http_max_conns_per_client: 60 };
      await drop([[blocked], [host(1)]]);
      await Promise.all([host(1).start(), full.start()]);
      await Promise.all([clone, blocked].flatMap(({ agent, sidecar }) => [agent.start(), sidecar.start()]));
      const names = async (one: Host, text: RegExp): Promise<void> => {
        await says(one, text);
        const { stdout } = await one.run("doctor", "--json");
        expect(stdout).toMatch(text);
      };
      await full.sidecar.stop();
      await full.space.start("connections", process.execPath, "-e", HOLD_CONNECTIONS);
      await sleep(5_000);
      await full.sidecar.start();
      await Promise.all([
        names(full, /limits\.http_max_conns_per_client/),
        names(clone, /has the same Consul node ID as host-2/),
        names(blocked, new RegExp(`${host(1).address}:8301 gets no reply`)),
      ]);
    },
    TEST_TIMEOUT_MS,
  );
});
