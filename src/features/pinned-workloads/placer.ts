/**
 * Handles Spawn: starts a workload on the best node that can run it. The job ID is derived from the request ID, so a
 * client can repeat a request at any time, on any sidecar with placement, without starting the workload twice.
 */
import type { Logger } from "pino";
import { parsePassedOver, type PassedOverNode, decodeJobMeta } from "../../agents/nomad/job-meta.js";
import type { JobAllocation, JobDocument, NomadJob, NomadJobs } from "../../agents/nomad/api.js";
import { hostPortText } from "../../base/text/figure-text.js";
import type { Clock } from "../../runtime/clock.js";
import type { JobPlacement } from "./job-placement.js";
import type { JobLocks } from "./job/job-locks.js";
import type { PlacementOutcomes } from "./move/placement-outcomes.js";
import { invalidFieldError, PlacementError } from "../placement/placement-error.js";
import type { PlacementSettings } from "../placement/settings.js";
import { hashSpawnSpec, type SpawnSpec } from "./spawn-order.js";
import { maxFailoverMs } from "./move/move-rules.js";
import type { SpawnResult } from "./workloads.js";
import type { Deadline } from "./deadline.js";
import { readLogs } from "./log-reading.js";
import { linesByReason } from "../../policy/explain/no-match.js";
import type { NodeChoice } from "./choose/node-selection.js";
import { jobIdOf, buildJob, shutdownTimeoutMs, portLabel } from "./job/job.js";
import { type StartState, type StartResult, waitForStart } from "./job/job-start.js";
import type { JsonObject } from "./job/job-template.js";
import { type Driver, parseImageReference, type ImageReference } from "./job/reference.js";
import { copiesOf, templateRefusal, templateWarning } from "./job/template-limits.js";

const MAX_NODES_TRIED = 5;
const KBIT_PER_MBIT = 1_000;
/**
 * A program that exits at once on two nodes most likely does so on all, so the search ends there. Other start failures
 * can be specific to a node and do not count toward this limit.
 */
const MAX_IMMEDIATE_EXITS = 2;
const LOG_TAIL_LINES = 10;
const LOG_TAIL_MAX_LENGTH = 2_000;

/** Describes what an earlier request with the same ID has left in Nomad. */
interface EarlierAttempt {
  /** The job's modify index in Nomad, or 0 if there is no job. */
  index: number;
  /** The next registration of the job gets this generation number. */
  generation: number;
  /** Present if the workload is running or might still start. */
  started?: Pick<SpawnResult, "url" | "node" | "status" | "allocationId" | "decisionId">;
  /** The list names the node on which the earlier attempt failed, if it did. */
  rejected: PassedOverNode[];
}

/** A batch program that ran and exited with an error has started successfully: the caller gets its exit code. */
function hasFailed<S extends StartState>({ batch }: SpawnSpec, start: S): start is Extract<S, { state: "failed" }> {
  return start.state === "failed" && !(batch && start.exitCode !== undefined);
}

export interface PlacerDeps {
  nomad: Pick<NomadJobs, "job" | "jobAllocations" | "isQueued" | "stop" | "ports" | "logs">;
  placement: JobPlacement;
  locks: Pick<JobLocks, "hold">;
  outcomes: Pick<PlacementOutcomes, "recordRun">;
  templates: ReadonlyMap<Driver, JsonObject>;
  /** The sidecar places and watches jobs in this Nomad namespace. */
  namespace: string;
  settings: Pick<PlacementSettings, "jobDrivers">;
  clock: Pick<Clock, "nowMs">;
  logger: Pick<Logger, "info">;
}

export class Placer {
  constructor(private readonly deps: PlacerDeps) {}

  async spawn(order: SpawnSpec, deadline: Deadline): Promise<SpawnResult> {
    const { nomad, placement, outcomes, settings, logger } = this.deps;
    const { requestId, dryRun } = order;
    const reference = parseImageReference(order.imageRef);
    const { driver } = reference;
    if (!settings.jobDrivers.includes(driver))
      throw invalidFieldError(
        "image_ref",
        `the driver ${driver} is not allowed here; --job-drivers allows ${settings.jobDrivers.join(", ")}`,
      );

    const template = this.deps.templates.get(driver) as JsonObject;
    const templateWarnings = this.#checkTemplate(driver, template, order);

    // Look for the job first, because the same request might have been sent before or at the same time.
    const id = jobIdOf(requestId);
    const job = await nomad.job(id, deadline);
    const attempt: EarlierAttempt =
      job === null ? { index: 0, generation: 1, rejected: [] } : await this.#readEarlierAttempt(job, order, deadline);
    const { policy, warnings } = placement.openRequestPolicy(order.policy, job?.stopped === false);
    const { rejected, started } = attempt;
    const response = { id, requestId, passedOver: rejected, policyWarnings: warnings, warnings: templateWarnings };
    if (started !== undefined) return { ...response, ...started };

    // Try the nodes in order, the best first. Each one is reserved while it is tried.
    let { index, generation } = attempt;
    const failedOn = rejected.map(({ node }) => node);
    const ended: JobAllocation[] = [];
    const wanted = {
      ...order,
      job: id,
      driver,
      policy,
      rejected,
      promisedKbit: order.bandwidthMbit * KBIT_PER_MBIT,
      hostPorts: order.ports.map(({ host }) => host),
      maxNodes: MAX_NODES_TRIED,
      copies: copiesOf(template),
    };
    for await (const choice of placement.choices(wanted, deadline)) {
      const { name: node } = choice.node;
      const { id: decisionId } = choice.sealed;
      const document = this.#buildJob(order, reference, choice, { generation, rejected });
      const plan = await placement.plan(wanted, choice, document, deadline);
      if (plan === undefined) continue;
      const decision = decisionForResponse(choice);
      if (dryRun) return { ...response, url: "", node, status: "planned", decisionId, decision, plan };

      // Register the job. If another sidecar has registered it in the meantime, start over to report that result.
      const earlier = index === 0 ? [] : (await nomad.jobAllocations(id, deadline)).value.map((one) => one.id);
      const registered = await placement.register(choice, document, index, deadline);
      if (registered === undefined) return await this.spawn(order, deadline);
      index = registered;
      logger.info({ job: id, node, decision: decisionId, generation }, "workload placed");

      // Wait for the start, so that a failure can be retried on the next node before the caller gets a response.
      const start = await waitForStart(nomad, id, earlier, deadline);
      if (!hasFailed(order, start)) {
        if (start.state !== "pending") outcomes.recordRun(node, failedOn);
        const failoverMs = maxFailoverMs(choice.stop?.withinMs, shutdownTimeoutMs(template));
        return {
          ...response,
          ...(await this.#describeStart(order, start, node, deadline)),
          decisionId,
          decision,
          ...(failoverMs === Infinity ? { warnings: [...templateWarnings, noFailoverWarning(node)] } : { failoverMs }),
        };
      }
      rejected.push({ node, reason: start.reason });
      generation += 1;
      if (start.allocation === undefined) continue;
      failedOn.push(node);
      if (start.exitCode !== undefined) ended.push(start.allocation);
      if (start.exitCode === 0 || ended.length === MAX_IMMEDIATE_EXITS) break;
    }
    return this.#giveUp(id, dryRun ? 0 : index, response, ended.at(-1), deadline);
  }

  /** Returns the warnings about the template. Throws PlacementError `refused` if it cannot start the workload. */
  #checkTemplate(driver: Driver, template: JsonObject, order: SpawnSpec): string[] {
    const subject = `the job template ${driver}.json`;
    const refusal = templateRefusal(template, this.deps.namespace, order);
    if (refusal !== undefined) throw new PlacementError("refused", `${subject} ${refusal}`);
    const warning = templateWarning(template);
    return warning === undefined ? [] : [`${subject} ${warning}`];
  }

  async #readEarlierAttempt(job: NomadJob, order: SpawnSpec, deadline: Deadline): Promise<EarlierAttempt> {
    const { nomad } = this.deps;
    const { requestId } = order;
    const meta = decodeJobMeta(job.meta);
    if (meta === undefined)
      throw new PlacementError("conflict", `Nomad already has a job with the ID ${job.id}, which IBRL did not place`);
    const { source, placed } = meta;
    const attempt = { index: job.modifyIndex, generation: source.generation + 1, rejected: [] };
    // A stopped job with a failed allocation started on no node, and is kept only for its log. Its request ID can be
    // reused.
    if (job.stopped && (await nomad.jobAllocations(job.id, deadline)).value[0]?.clientStatus === "failed")
      return attempt;
    if (meta.orderHash !== hashSpawnSpec(order))
      throw new PlacementError(
        "conflict",
        `request_id ${requestId} was used for another request, whose job is ${job.id}. Use a new request_id`,
      );
    if (job.stopped)
      throw new PlacementError(
        "conflict",
        `request_id ${requestId} was used for job ${job.id}, which was stopped. Use a new request_id`,
      );
    const start = await waitForStart(nomad, job.id, [], deadline);
    if (!hasFailed(order, start)) {
      const started = await this.#describeStart(order, start, placed?.node, deadline);
      return { ...attempt, started: { ...started, decisionId: source.decisionId } };
    }
    return start.allocation === undefined || placed === undefined
      ? attempt
      : { ...attempt, rejected: [{ node: placed.node, reason: start.reason }] };
  }

  /**
   * Stops the job unless somebody else has changed it, and throws the reason why no node ran it. A job whose program
   * failed is not purged, so that its log stays readable.
   */
  async #giveUp(
    jobId: string,
    index: number,
    { passedOver: rejected, warnings = [] }: Pick<SpawnResult, "passedOver" | "warnings">,
    ended: JobAllocation | undefined,
    deadline: Deadline,
  ): Promise<never> {
    const { nomad, locks } = this.deps;
    const output = ended === undefined ? "" : await this.#readLogTail(ended, deadline);
    const hasFailed = ended?.clientStatus === "failed";
    if (index > 0)
      await locks.hold(jobId, deadline, async (lockedDeadline) => {
        if ((await nomad.job(jobId, lockedDeadline))?.modifyIndex === index)
          await nomad.stop(jobId, { ...lockedDeadline, purge: !hasFailed });
      });
    const reasons = linesByReason(rejected, rejected.length < MAX_NODES_TRIED ? "nodes" : "nodes that were tried").join(
      "; ",
    );
    throw new PlacementError(
      "nobody-runs-it",
      [
        ended === undefined ? `no node can run it: ${reasons}` : `${jobId}: its program exits immediately. ${reasons}`,
        ...(output === "" ? [] : [`Last lines of its output:\n${output}`]),
        ...(hasFailed ? [`For the full output, run: hypercore cluster logs ${ended.id.slice(0, 8)}`] : []),
        ...(ended === undefined || hasFailed
          ? []
          : [
              "For a program that runs to completion, use `hypercore cluster run --image-ref IMAGE`. The spawn command is for services",
            ]),
        ...warnings.map((warning) => `Note: ${warning}`),
      ].join("\n"),
    );
  }

  /** Returns the last lines of stdout and stderr, or an empty string if they cannot be read. */
  async #readLogTail(allocation: JobAllocation, deadline: Deadline): Promise<string> {
    const parts = await readLogs(this.deps.nomad, allocation, { id: allocation.id }, deadline).catch(() => []);
    const lines = parts.flatMap(({ bytes }) => Buffer.from(bytes).toString().trimEnd().split("\n"));
    const text = lines
      .filter((line) => line !== "")
      .slice(-LOG_TAIL_LINES)
      .map((line) => `  ${line}`)
      .join("\n");
    return text.slice(-LOG_TAIL_MAX_LENGTH).toWellFormed();
  }

  #buildJob(
    order: SpawnSpec,
    reference: ImageReference,
    { node, nomadNodeId, sealed, stop }: NodeChoice,
    { generation, rejected }: Pick<EarlierAttempt, "generation" | "rejected">,
  ): JobDocument {
    const template = this.deps.templates.get(reference.driver) as JsonObject;
    const placed = {
      node: node.name,
      atMs: this.deps.clock.nowMs(),
      moves: 0,
      tried: [],
      stopAfterMs: stop?.afterMs ?? 0,
      killMs: shutdownTimeoutMs(template),
      ...parsePassedOver(rejected),
    };
    const source = { ...order, decisionId: sealed.id, generation };
    const meta = { ...order, source, orderHash: hashSpawnSpec(order), placed };
    return buildJob({ template, reference, order, meta, nomadNodeId, stop: stop?.clause });
  }

  async #describeStart(
    { ports, dynamicPorts }: SpawnSpec,
    { state, allocation }: StartResult,
    node: string | undefined,
    deadline: Deadline,
  ): Promise<Pick<SpawnResult, "url" | "node" | "status" | "allocationId">> {
    const status: SpawnResult["status"] = state === "failed" ? "ended" : state;
    if (allocation === undefined) return { status, url: "", node: "" };
    const started = { status, node: node ?? allocation.nodeName, allocationId: allocation.id };
    const first = ports[0]?.workload ?? dynamicPorts[0];
    if (first === undefined) return { ...started, url: "" };
    const found = (await this.deps.nomad.ports(allocation.id, deadline)).find(
      ({ label }) => label === portLabel(first),
    );
    if (found === undefined) return { ...started, url: "" };
    return { ...started, url: `${first === 443 ? "https" : "http"}://${hostPortText(found.address, found.port)}` };
  }
}

function noFailoverWarning(node: string): string {
  return (
    `if ${node} fails, the workload may not move until you purge the node from Nomad. Two allocations there share a ` +
    "stop deadline, which a Nomad client before 1.10.2 cannot keep. Use --allow-overlap, or a newer Nomad"
  );
}

/** Returns the decision as API clients get it: the stored document plus the ranking of all nodes. */
function decisionForResponse({ sealed, decision }: NodeChoice): object {
  return {
    ...(JSON.parse(sealed.document) as object),
    order: decision.all().map(({ node, place, status, scorePpm, comparedPpm }) => ({
      node,
      place: place ?? null,
      status,
      scorePpm,
      comparedPpm,
    })),
  };
}
