/**
 * Tests whether this placer's own tokens allow a failover. A spawn does not show that, because it can use its caller's
 * token. No test causes a Raft write.
 */
import { AgentError } from "../../../agents/agent-error.js";
import type { ConsulConnection } from "../../../agents/consul/connect.js";
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import { DECISIONS_PREFIX, placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";
import { every } from "../../../runtime/loops.js";
import type { NodeRef, Self } from "../../../sidecar/self/self.js";

/** The interval is long, because Nomad logs each test that it refuses. */
const TEST_INTERVAL_MS = 300_000;
/** The interval while a permission is missing or unknown. A spawn also repeats a test that is older. */
const RETEST_INTERVAL_MS = 15_000;
const JOIN_POLL_INTERVAL_MS = 1_000;
export const NO_JOB_ID = "ibrl-may-read";

/** The parts of a spawn's result that depend on the permissions. */
interface Spawned {
  failoverMs?: number;
  warnings?: readonly string[];
}

export interface OwnPermissionsDeps {
  consul: Pick<ConsulConnection, "deniedWrites">;
  nomad: Pick<NomadConnection, "permissionTests" | "jobs" | "job" | "serverVersions">;
  self: Pick<Self, "nodeRef" | "problems">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  drivers: readonly string[];
  /** True if a setting makes the placement leader change Nomad's nodes. */
  writesNodes: boolean;
  /** Returns true if another node advertises that it can place workloads, or if this placer has a controller. */
  hasOtherPlacer: () => Promise<boolean>;
}

export class OwnPermissions {
  /** The reason of each refused test. A test that gets no answer keeps its last result. */
  readonly #refusals = new Map<string, string>();
  #testedAtMs = Number.NEGATIVE_INFINITY;
  #isAllAnswered = false;

  constructor(private readonly deps: OwnPermissionsDeps) {}

  /** Says what a failover lacks, or returns undefined if no test was refused. */
  get missing(): string | undefined {
    const reasons = [...this.#refusals].filter(([name]) => name !== "write nodes").map(([, reason]) => reason);
    return [...new Set(reasons)].sort().join("; ") || undefined;
  }

  run(signal: AbortSignal): Promise<void> {
    const pauseMs = () => {
      if (this.deps.self.nodeRef === undefined) return JOIN_POLL_INTERVAL_MS;
      return this.#isAllAnswered && this.#refusals.size === 0 ? TEST_INTERVAL_MS : RETEST_INTERVAL_MS;
    };
    return every(this.deps.clock, pauseMs, () => this.#testAll(signal))(signal);
  }

  /** The last placer leads even without its permissions, so that it still reports the workloads that are down. */
  async mayLead(): Promise<boolean> {
    return this.missing === undefined || !(await this.deps.hasOtherPlacer());
  }

  /** Replaces the spawn's time of a failover with a warning if no placer could move the workload. */
  async checkFailover<T extends Spawned>(
    spawning: Promise<T>,
    signal: AbortSignal,
  ): Promise<T | (Omit<T, keyof Spawned> & Spawned)> {
    const isDue = this.deps.clock.monoMs() - this.#testedAtMs >= RETEST_INTERVAL_MS;
    const [spawned] = await Promise.all([spawning, isDue ? this.#testAll(signal) : Promise.resolve()]);
    const { missing } = this;
    if (missing === undefined || (await this.deps.hasOtherPlacer())) return spawned;
    const { failoverMs: _, warnings = [], ...rest } = spawned;
    return { warnings: [...warnings, `no sidecar can move it if its node fails: ${missing}`], ...rest };
  }

  async #testAll(signal: AbortSignal): Promise<void> {
    const { nomad, self, clock, drivers, writesNodes } = this.deps;
    if (self.nodeRef === undefined) return;
    this.#testedAtMs = clock.monoMs();
    const refusalsByTest = {
      consul: this.#consulRefusal(self.nodeRef, signal),
      plan: nomadRefusal(nomad.permissionTests.plan(drivers, { signal })),
      submit: nomadRefusal(nomad.permissionTests.submit(drivers, { signal })),
      "list jobs": nomadRefusal(nomad.jobs(NO_JOB_ID, { signal })),
      "read jobs": nomadRefusal(nomad.job(NO_JOB_ID, { signal })),
      "read nodes": nomadRefusal(nomad.serverVersions({ signal })),
      ...(writesNodes && { "write nodes": nomadRefusal(nomad.permissionTests.writeNodes({ signal })) }),
    };
    const results = await Promise.allSettled(
      Object.entries(refusalsByTest).map(async ([name, test]) => {
        const refusal = await test;
        if (refusal === undefined) this.#refusals.delete(name);
        else this.#refusals.set(name, refusal);
      }),
    );
    this.#isAllAnswered = results.every(({ status }) => status === "fulfilled");
    self.problems.set("placer", this.missing);
    self.problems.set("node-write", this.#refusals.get("write nodes"));
  }

  async #consulRefusal({ node, datacenter }: NodeRef, signal: AbortSignal): Promise<string | undefined> {
    const denied = await this.deps.consul.deniedWrites(
      [
        { resource: "session", name: node },
        { resource: "key", name: placementPrefix(datacenter) },
        { resource: "key", name: DECISIONS_PREFIX },
      ],
      { signal },
    );
    const rules = denied.map(({ resource, name }) => `${resource}:write on "${name}"`);
    return rules.length === 0 ? undefined : `the Consul ACL token lacks ${rules.join(", ")}`;
  }
}

/** Returns the reason if Nomad refuses the token. Rejects if the call fails for another reason. */
async function nomadRefusal(call: Promise<unknown>): Promise<string | undefined> {
  try {
    await call;
    return undefined;
  } catch (error) {
    if (!(error instanceof AgentError && error.code === "permission")) throw error;
    return error.message.replace(`${error.operation}: `, "");
  }
}
