/**
 * Tracks the problems that keep this node out of its cluster or stop it from working, each with its remedy. The log,
 * /readyz and the CLI's status line all show them.
 */
import type { DependencyOutage } from "../../beacon/trust/node-view.js";
import { type Clock, systemClock } from "../../runtime/clock.js";
import { NODE_ID_CURE } from "./agent-faults/failed-join.js";

const NOT_IN_CLUSTER_PREFIX = "This host is not in the cluster:";
const NOT_MEASURED_PREFIX = "This host is not measured:";
const NOT_PLACING_PREFIX =
  "This host places no workloads until you correct its cluster policy and restart the sidecar:";
const PLACER_TOKEN_ADVICE = "Give it the tokens of a placer (docs/how-to/secure-consul.md).";

/** Each function builds the message for one problem. Every message ends with what the operator should do. */
const PROBLEM_MESSAGES = {
  "other-process": () => `${NOT_IN_CLUSTER_PREFIX} another sidecar uses its key. Stop that one, then restart this one.`,
  "other-key": (howToAccept: string) =>
    `${NOT_IN_CLUSTER_PREFIX} the other nodes expect its previous key. ` +
    "Stop this sidecar. If the host's service has that key, start the " +
    `service. If a sidecar of another user has it, run \`sudo hypercore identity adopt --replace\`. ` +
    `If the host was reinstalled, run ${howToAccept}.`,
  "job-key": (howToAccept: string) =>
    `${NOT_IN_CLUSTER_PREFIX} the other nodes expect its previous key. If that key is gone, run ${howToAccept}. ` +
    "If a manually started sidecar has that key and the job uses a static host volume, " +
    "run `identity adopt` as root with that sidecar's program.",
  "name-in-use": (node: string) =>
    `${NOT_IN_CLUSTER_PREFIX} Consul has not yet passed the name ${node} from an earlier machine to this one. ` +
    "If this lasts for over a minute, make sure that the earlier machine is off, then restart this host's Consul agent.",
  copied: (node: string) =>
    `${NOT_IN_CLUSTER_PREFIX} its state directory is a copy of ${node}'s. Stop the sidecar, delete the directory, then start it.`,
  "other-host": (node: string) =>
    `${NOT_IN_CLUSTER_PREFIX} its Consul agent ${node} runs on another host, ` +
    "and this sidecar must not publish under that host's name. Set " +
    `CONSUL_HTTP_ADDR to an agent on this host. If the sidecar runs in a container on ${node}, set --advertise-addr ` +
    `to that host's address.`,
  "node-id": (twin: string) => `This node has the Consul node ID of ${twin}: ${NODE_ID_CURE}`,
  address: (address: string) =>
    `This host has lost its address ${address}: look at its network interface, DHCP or VPN. ` +
    `If the host has a new address, restart its Consul agent with that one.`,
  clock: (offset: string) =>
    `This node's clock is wrong: correct it, such as with \`timedatectl set-ntp true\`. It is ${offset} most others.`,
  record: (reason: string) => `${NOT_IN_CLUSTER_PREFIX} ${reason}`,
  port: (reason: string) => `${NOT_MEASURED_PREFIX} ${reason}`,
  policy: (reason: string) => `${NOT_PLACING_PREFIX} ${reason}`,
  placer: (reason: string) => `This host cannot move workloads: ${reason}. ${PLACER_TOKEN_ADVICE}`,
  "node-write": (reason: string) =>
    `This host cannot rank Nomad's clients or mark them ineligible: ${reason}. ${PLACER_TOKEN_ADVICE}`,
} as const;

export type ProblemName = keyof typeof PROBLEM_MESSAGES;

export class OwnProblems {
  readonly #active = new Map<ProblemName, { text: string; atMs: number; monoMs: number }>();

  constructor(
    private readonly logger: { error(fields: object, text: string): void; info(fields: object, text: string): void } = {
      error: () => {},
      info: () => {},
    },
    private readonly clock: Pick<Clock, "nowMs" | "monoMs"> = systemClock,
  ) {}

  /**
   * Raises a problem, or clears it if `detail` is undefined. `detail` is inserted into the message. Each change is
   * logged once, with `facts` as log fields.
   */
  set(name: ProblemName, detail: string | undefined, facts: object = {}): void {
    const known = this.#active.get(name);
    if (detail === undefined) {
      if (this.#active.delete(name)) this.logger.info({ problem: name }, "This host's problem is over");
      return;
    }
    const text = PROBLEM_MESSAGES[name](detail);
    if (known?.text === text) return;
    this.#active.set(name, { atMs: this.clock.nowMs(), monoMs: this.clock.monoMs(), ...known, text });
    this.logger.error({ problem: name, ...facts }, text);
  }

  has(name: ProblemName): boolean {
    return this.#active.has(name);
  }

  get isKeyRefused(): boolean {
    return this.has("other-key") || this.has("job-key");
  }

  list(): DependencyOutage[] {
    const nowMs = this.clock.monoMs();
    return [...this.#active.values()].map(({ text, atMs, monoMs }) => ({
      source: "this-host",
      reason: "refused",
      detail: text,
      sinceMs: atMs,
      forMs: Math.round(nowMs - monoMs),
    }));
  }
}
