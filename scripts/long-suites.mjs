// Lists the suites of `npm run test:long`. `npm run generate` writes the table in test/README.md from this list.
// A workflow reads it before `npm ci`, so it must import no package and no built file.
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./children.mjs";

const long = (...names) => names.map((name) => `test/long/${name}.test.ts`);

/** Returns the test files below the directory whose source matches. */
const testsWith = (directory, pattern) =>
  readdirSync(join(root, directory), { recursive: true })
    .map((name) => `${directory}/${name}`)
    .filter((file) => file.endsWith(".test.ts") && pattern.test(readFileSync(join(root, file), "utf8")));

/** The unit tests of which `npm test` runs only a sample of the cases. */
const SAMPLED_TESTS = testsWith("test/unit", /\/sampling\.js/);

/** The files whose cluster HYPERCORE_TEST_SECURED changes. The others, such as those of the install, choose their own. */
const SECURABLE_TESTS = ["test/integration", "test/e2e", "test/long/complete-parts"].flatMap((directory) =>
  testsWith(directory, /startTestCluster|\.startCluster\(|\/workload-cluster\.js/),
);

/**
 * A suite runs either the paths in `tests` or the script in `command`, with the variables in `env`. `needs` leaves out
 * what `npm run test:setup` installs. A suite with `gate` must pass before each release. One with `alone` runs beside no
 * other, and one with `isBusy` keeps a core busy.
 */
export const LONG_SUITES = [
  {
    name: "rego",
    purpose:
      "Rebuilds the Rego policy module with the pinned Open Policy Agent, and compares the result with the " +
      "committed module.",
    needs: ["Go"],
    minutes: 3,
    command: ["scripts/wasm-policies.mjs", "--check", "--rego"],
  },
  {
    name: "secured",
    purpose:
      "Repeats the tests of `startTestCluster()` on a Consul with ACLs and TLS. To do that for one file, set " +
      "`HYPERCORE_TEST_SECURED=1` for `npm test`.",
    needs: ["root", "micromamba"],
    minutes: 30,
    alone: true,
    tests: [...SECURABLE_TESTS, ...long("churn", "placement-spread", "restarts")],
    env: { HYPERCORE_TEST_SECURED: "1" },
  },
  {
    name: "simulations",
    purpose:
      "Runs all cases of the simulations and property tests that `npm test` samples. Run it after a change of the " +
      "diagnosis.",
    needs: [],
    minutes: 6,
    gate: true,
    isBusy: true,
    tests: SAMPLED_TESTS,
  },
  {
    name: "controller-runs",
    purpose:
      "Plays about 400 [generated runs of two controllers](#generated-runs-of-two-controllers). Run it after a change of " +
      "steering or of the leader's lock.",
    needs: [],
    minutes: 15,
    gate: true,
    isBusy: true,
    tests: long("controller-runs"),
  },
  {
    name: "complete-parts",
    purpose:
      "Tests what spawn, run records, the federation and the bandwidth test do on real clocks: failovers, a partition, " +
      "dozens of workloads at once, logs, and the speed of rate-limited links.",
    needs: ["root"],
    minutes: 14,
    gate: true,
    tests: ["test/long/complete-parts"],
  },
  {
    name: "states",
    purpose:
      "Takes five nodes through loss, delay, deaths and a partition, and compares all outputs. It also checks their uptime.",
    needs: ["root"],
    minutes: 9,
    gate: true,
    tests: long("lab-states", "lab-blame"),
  },
  {
    name: "restarts",
    purpose: "Restarts nodes, agents and leaders in quick succession, and looks for leaks.",
    needs: [],
    minutes: 3,
    gate: true,
    tests: long("restarts"),
  },
  {
    name: "leaks",
    purpose:
      "Compares two heap snapshots of each thread of a sidecar and a leader. A retaining path that gains over 200 " +
      "objects fails, unless the test lists its limit.",
    needs: ["root"],
    minutes: 15,
    tests: long("leaks"),
  },
  {
    name: "workloads",
    purpose:
      "Takes spawned workloads through random faults, a drain, a revert, scaling, outages of Nomad and a node's " +
      "death. It also places them by price beside a placer of the last release.",
    needs: ["root"],
    minutes: 25,
    tests: long("churn", "repeated-failover", "nomad-outage", "prices"),
    env: { HYPERCORE_TEST_CHURN_MINUTES: "10" },
  },
  {
    name: "how-to",
    purpose:
      "Runs the code blocks of the how-to pages on a workstation with ACLs and mTLS, a newcomer's pages on one of " +
      "three machines, and commands on a host without agents.",
    needs: ["root", "micromamba"],
    minutes: 21,
    gate: true,
    tests: long("how-to", "laptop"),
  },
  {
    name: "ranks",
    purpose:
      "Tests ranks beside a leader of the last release and without Consul, the policy commands of a workstation, " +
      "`--nomad-eligibility` with pools and volumes, and the ranks that new clients borrow.",
    needs: ["root", "micromamba"],
    minutes: 30,
    gate: true,
    tests: long("ranks", "workstation", "eligibility-pools", "borrowed-ranks"),
  },
  {
    name: "rank-writes",
    purpose:
      "Tests on Nomad 1.11.3 that ranks, eligibility, the install and the uninstall revive no failed or rejected " +
      "update, and plays 600 generated histories of jobs.",
    needs: ["root", "micromamba"],
    minutes: 28,
    gate: true,
    tests: long("rank-writes", "job-histories"),
  },
  {
    name: "database-hosts",
    purpose:
      "Takes a database's hosts without sidecars or labels through location, a failover, a firewall, loss, a " +
      "silence and death, after `hypercore install`.",
    needs: ["root", "micromamba"],
    minutes: 10,
    gate: true,
    tests: long("database-hosts"),
  },
  {
    name: "datacenters",
    purpose: "Takes three datacenters with ACLs and a federation through a cut, its repair and a departure.",
    needs: ["root"],
    minutes: 5,
    tests: long("datacenters"),
  },
  {
    name: "soak",
    purpose:
      "Runs `hypercore install` over the last release on a secured cluster, with jobs that follow a policy under a " +
      "client's requests, and a fault every ten minutes. It has the first three of the nine faults. With " +
      "`HYPERCORE_TEST_SOAK_MINUTES=90` it has all, and checks that memory stays flat. 10080 makes it last a week.",
    needs: ["root", "micromamba"],
    minutes: 36,
    gate: true,
    tests: long("soak"),
  },
  {
    name: "following",
    purpose:
      "Lets jobs follow Patroni, Redis with Sentinel and a DNS name side by side, between zones 0.5 ms apart and " +
      "under requests. It includes a dry run, failing checks, the death of the leader's Nomad agent, and a zone's " +
      "loss of power.",
    needs: ["root", "micromamba", "Patroni", "redis-server", "redis-sentinel", "dnsmasq-base"],
    minutes: 14,
    gate: true,
    tests: long("following"),
  },
  {
    name: "zone-loss",
    purpose:
      "Cuts the power of the database's zone during an election in Nomad, under jobs from `policy render --spread`. " +
      "They must keep serving, and use both sides after the zone's return and after drains.",
    needs: ["root", "micromamba"],
    minutes: 26,
    gate: true,
    tests: long("zone-loss"),
  },
  {
    name: "rebalancing",
    purpose:
      "Cuts off a zone, and later drains each client, under two jobs that only `install --rebalance` selects. " +
      "They must be even again within ten minutes, without a failed request behind Traefik, although the leader is killed.",
    needs: ["root", "micromamba"],
    minutes: 25,
    gate: true,
    tests: long("rebalancing"),
  },
  {
    name: "full-zone",
    purpose:
      "Fills the database's zone, and lets a client in the other zone lose packets. Groups with and without " +
      "`--spread` must leave that client without a wasted stop.",
    needs: ["root", "micromamba"],
    minutes: 10,
    gate: true,
    tests: long("full-zone"),
  },
  {
    name: "templates",
    purpose:
      "Runs a Nomad template over all services beside 300 sidecars, of which six are real. It must render each change " +
      "within 15 s, at rest and while a zone loses packets.",
    needs: ["root", "micromamba"],
    minutes: 7,
    gate: true,
    tests: long("templates"),
  },
  {
    name: "hard-outages",
    purpose:
      "Stops Nomad's server for seven minutes, lets a far zone lose packets, and registers a second primary, after " +
      "`hypercore install`. It counts the stops and the messages.",
    needs: ["root", "micromamba"],
    minutes: 30,
    gate: true,
    tests: long("hard-outages"),
  },
  {
    name: "first-policy",
    purpose:
      "Makes the usual mistakes of a first policy, follows each piece of advice, names each kind of target, and " +
      "fails over with one client in each zone.",
    needs: ["root", "micromamba"],
    minutes: 17,
    gate: true,
    tests: long("first-policy"),
  },
  {
    name: "shape-table",
    purpose:
      "Takes over 30 shapes of jobs, some with a broken allocation, through one failover under requests, and checks the " +
      "warnings of each. It also tries a token that lacks `service:read`. CI runs its short form.",
    needs: ["root", "micromamba"],
    minutes: 32,
    gate: true,
    tests: long("shape-table", "hidden-services"),
  },
  {
    name: "job-shapes",
    purpose:
      "Runs the fixes of `cluster explain` for classes and pools, and takes twelve shapes of job files through " +
      "redeploy, scale, revert and drain. Moves then meet a hand-over to the last release, and a client where " +
      "nothing starts.",
    needs: ["root", "micromamba"],
    minutes: 11,
    gate: true,
    tests: long("job-shapes"),
  },
  {
    name: "deployed",
    purpose: 'Tests the packages, Docker jobs, the systemd unit and the check "Network".',
    needs: ["root", "Go", "docker.io", "debootstrap", "systemd-container"],
    minutes: 14,
    gate: true,
    tests: ["test/long/deployed"],
  },
  {
    name: "incidents",
    purpose:
      "Follows incidents from the fault to a webhook, on four clusters with ACLs, and compares their times with the clock.",
    needs: ["root"],
    minutes: 10,
    gate: true,
    alone: true,
    tests: long("incidents"),
  },
  {
    name: "servers",
    purpose:
      "Tests dead and leaving Consul servers, a lost quorum and a power cut, on two versions of Consul beside " +
      "the last release. No sidecar may forget its peers while a restarted leader replays its Raft log.",
    needs: ["root", "micromamba"],
    minutes: 33,
    tests: long("servers", "raft-replay"),
  },
  {
    name: "outages",
    purpose:
      "Tests full disks, a rebuilt node, a reloaded firewall, a dead Nomad client, and drained, purged and pruned " +
      "clients. A rebalanced job leaves a client that loses packets, and returns after the repair.",
    needs: ["root", "micromamba"],
    minutes: 75,
    tests: long("outages", "faulty-client"),
  },
  {
    name: "pager",
    purpose: "Tests refused messages, the alert for a dead receiver, and writers of this release and the last one.",
    needs: ["root"],
    minutes: 15,
    tests: long("pager"),
  },
  {
    name: "bills",
    purpose:
      "Checks the cost of known traffic from Docker, bridge and host jobs, behind a firewall and through tunnels. " +
      "It also checks incomplete bills, and monthly totals across a restart, a month's end and a destroyed node, " +
      "beside the last release. " +
      "A name then passes from machine to machine, which tests trust, the bill and pruning.",
    needs: ["root", "micromamba", "docker.io"],
    minutes: 35,
    tests: long(
      "bills",
      "cloud-bills",
      "complete-bills",
      "dual-stack-bills",
      "firewalled-bills",
      "monthly-bill",
      "reused-names",
    ),
  },
  {
    name: "workload-ports",
    purpose:
      "Gives clients closed ports, a loopback address, no forwarding and a flushed NAT table, after `hypercore " +
      "install`. Each must be named within three minutes, and no move may land behind one. Firewalls that are meant " +
      "must stay quiet.",
    needs: ["root", "micromamba"],
    minutes: 38,
    gate: true,
    tests: long("workload-ports/faults", "workload-ports/moves", "workload-ports/policies"),
  },
  {
    name: "causes",
    purpose:
      "Tests a flapping carrier, a full send queue, a download and CRC errors side by side, and then blocked server " +
      "ports, TCP faults, traces and the report. A node then gets a firewall rule and a blackhole route, runs out of " +
      "ports and file descriptors, and drops 40 % of new flows.",
    needs: ["root"],
    minutes: 20,
    alone: true,
    tests: long("causes", "reach", "host-causes"),
  },
  {
    name: "scans",
    purpose:
      "Tests scans behind the kernel's rate limits, and beside sidecars of the last release. It also tells a starved " +
      "sidecar from a slow link.",
    needs: ["root"],
    minutes: 31,
    tests: long("paced-scans", "host-delay"),
  },
  {
    name: "setup-faults",
    purpose: "Tests wrong clocks, clients that reach only the servers, and failed joins, on two versions of Consul.",
    needs: ["root", "micromamba"],
    minutes: 30,
    tests: long("setup-faults"),
  },
  {
    name: "consul-faults",
    purpose:
      "Tests wrong addresses, keys and certificates, dead UDP gossip and Raft, on two versions of Consul with ACLs.",
    needs: ["root", "micromamba"],
    minutes: 25,
    tests: long("consul-faults"),
  },
  {
    name: "journey",
    purpose:
      "Follows `hypercore install` on Nomad 1.11.3 with ACLs and TLS through a reboot, new and replaced clients and " +
      "a bad update, to the uninstall. CI runs its short form, `test/integration/journey.test.ts`.",
    needs: ["root", "micromamba", "Patroni"],
    minutes: 11,
    gate: true,
    tests: long("journey"),
  },
  {
    name: "other-installs",
    purpose:
      "Updates installs of releases 0.8 and 0.10, changes a CA, installs without ACLs and on Nomad 1.6.3, and " +
      "reboots clients. A pipeline then meets proxies, a runner without npm and a forgotten volume. It also repeats " +
      "CI's short form of `shape-table` on Nomad 1.6.3.",
    needs: ["root", "micromamba", "nginx", "tinyproxy-bin"],
    minutes: 45,
    tests: [
      ...long("install-again", "install-elsewhere", "install-pipeline", "reboot"),
      "test/integration/shape-table.test.ts",
    ],
    env: { HYPERCORE_TEST_PINNED_NOMAD: "1" },
  },
  {
    name: "replaced-clients",
    purpose:
      "Replaces all four clients twice after one `hypercore install --url`, under requests, and checks the job, the " +
      "messages and the bill. Then it breaks the URL.",
    needs: ["root", "micromamba"],
    minutes: 40,
    tests: long("replaced-clients"),
  },
  {
    name: "failed-updates",
    purpose:
      "Updates an install of the last release with its keys, policies, bills and incidents, on Nomad 1.11.3 with ACLs. " +
      "Other updates fail and must be reverted: after an interrupted run, beside an old client, and after Nomad's own revert.",
    needs: ["root", "micromamba"],
    minutes: 19,
    gate: true,
    tests: long("update", "failed-updates"),
  },
  {
    name: "controller",
    purpose:
      "Tests `hypercore controller` with Consul's ACLs: hand-overs with a placer and a controller of the last " +
      "release, ranks, a failover, and the status line without a leader.",
    needs: [],
    minutes: 12,
    gate: true,
    tests: long("controller"),
  },
  {
    name: "own-failures",
    purpose:
      "Revokes tokens, evicts a sidecar, stops the controllers and a Consul agent, and pauses moves after " +
      "`hypercore install`. It checks the status line, a webhook and Prometheus. A client that has missed " +
      "its heartbeats must get its sidecar back.",
    needs: ["root", "micromamba"],
    minutes: 77,
    tests: long("own-failures", "missed-heartbeats"),
  },
  {
    name: "recovery",
    purpose:
      "Restores Consul and Nomad, and replaces the tokens, the Connect CA and the operator key after `hypercore " +
      "install`. Each repair follows the message or the manual.",
    needs: ["root", "micromamba"],
    minutes: 45,
    tests: long("recovery"),
  },
  {
    name: "local-cluster",
    purpose: "Kills the primary's node of `dev --zones`, and runs `dev --try-job`.",
    needs: ["root"],
    minutes: 5,
    tests: long("local-cluster"),
  },
  {
    name: "web-ui",
    purpose:
      "Watches a restart, a frozen sidecar and a dead node in the web UI, on a desktop and on a phone. It reads a past " +
      "delay and loss in a chart, also without Consul, and between the zones from a later `hypercore ui`.",
    needs: ["root"],
    minutes: 25,
    tests: long("web-ui", "link-charts"),
  },
  {
    name: "doctor",
    purpose:
      "Tests `hypercore doctor` on agents without sidecars: 20 members, Consul 1.7.3, plain and encrypted gossip, " +
      "and IPv6.",
    needs: ["root", "micromamba"],
    minutes: 20,
    alone: true,
    tests: long("doctor"),
  },
];
