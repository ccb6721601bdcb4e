/**
 * Tests whether this process can read Nomad, which a leader must. The test lists the jobs with a prefix that no job
 * has. Only Nomad's leader answers that, it checks the token, and no user's job or policy can make the test fail.
 * A process that waits behind another leader makes no test.
 */
import type { Logger } from "pino";
import { AgentError } from "../../../agents/agent-error.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { Self } from "../../../sidecar/self/self.js";
import { encodeLeaderProblem, leaderProblemKey, readLeaderProblem } from "./leader-problem.js";
import { NO_JOB_ID } from "./own-permissions.js";

export const NOMAD_TEST_INTERVAL_MS = 5_000;
/** A restart of Nomad's agent, or an election among its servers, takes less time than this. */
const GIVE_UP_AFTER_MS = 30_000;

export interface NomadAccessDeps {
  nomad: Pick<NomadConnection, "jobs">;
  consul: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete">;
  self: Pick<Self, "nodeRef">;
  /** Returns the name of the Consul node on which this process runs. */
  host: () => string;
  isController: boolean;
  clock: Pick<Clock, "monoMs">;
  logger: Pick<Logger, "error">;
}

export class NomadAccess {
  /** Every test between these monotonic times has failed. */
  #failures: { firstMs: number; lastMs: number; error: unknown } | undefined;
  /** The kind of problem that this process has stored since its tests began to fail. */
  #reported: { isRefused: boolean } | undefined;

  constructor(private readonly deps: NomadAccessDeps) {}

  /** Returns true once the tests have failed for so long that a leader must give up the lock. */
  get isLost(): boolean {
    return this.#failures !== undefined && this.deps.clock.monoMs() - this.#failures.firstMs >= GIVE_UP_AFTER_MS;
  }

  /** Returns true if a Nomad server accepts the token now. A failed test is not repeated at once. Never rejects. */
  async test(signal: AbortSignal): Promise<boolean> {
    const { nomad, clock } = this.deps;
    const nowMs = clock.monoMs();
    if (this.#failures !== undefined && nowMs - this.#failures.lastMs < NOMAD_TEST_INTERVAL_MS) return false;
    try {
      await nomad.jobs(NO_JOB_ID, { signal });
      this.forget();
      return true;
    } catch (error) {
      this.#failures = { firstMs: this.#failures?.firstMs ?? nowMs, lastMs: nowMs, error };
      return false;
    }
  }

  /** Drops the failures so far. */
  forget(): void {
    this.#failures = undefined;
    this.#reported = undefined;
  }

  /** Stores why this process cannot lead, once Nomad is lost. It writes each reason once. Rejects with ConsulError. */
  async reportProblem(signal: AbortSignal): Promise<void> {
    const { consul, self, host, isController, logger } = this.deps;
    const cause = this.#failures?.error;
    const isRefused = cause instanceof AgentError && cause.code === "permission";
    if (!this.isLost || self.nodeRef === undefined || isRefused === this.#reported?.isRefused) return;
    const error = errorMessage(cause).replace(/^jobs: /, "");
    const problem = encodeLeaderProblem({ host: host(), isController, isRefused, error });
    await consul.kvPut(leaderProblemKey(self.nodeRef.datacenter), problem, { signal });
    this.#reported = { isRefused };
    logger.error({ err: cause }, "cannot read from Nomad: leaving the leader lock to another controller or sidecar");
  }

  /** Repeats the test for the leader. A leader that passes deletes the stored problem. Rejects with ConsulError. */
  async testAsLeader(signal: AbortSignal): Promise<void> {
    const { consul, self } = this.deps;
    if (self.nodeRef === undefined || !(await this.test(signal))) return;
    const { datacenter } = self.nodeRef;
    if ((await readLeaderProblem(consul, datacenter, { signal })) !== undefined)
      await consul.kvDelete(leaderProblemKey(datacenter), { signal });
  }
}
