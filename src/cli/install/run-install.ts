/** Takes `hypercore install` from its plan, through its question, to its result. */
import { isDeepStrictEqual } from "node:util";
import { holdText } from "../../agents/nomad/steering/stuck-job.js";
import { listText } from "../../base/text/figure-text.js";
import { createOperatorKey, defaultOperatorFile } from "../trust/operator-file.js";
import { readCluster } from "../sources/consul-reader.js";
import { stdoutTableOptions } from "../terminal/columns.js";
import { confirm, requireAnswerForJson } from "../command/confirm.js";
import { pluralize } from "../terminal/format-values.js";
import { printable } from "../terminal/printable.js";
import { listingText } from "./views/listing.js";
import { adviceText, leftoversText, problemsText, progressText } from "./views/outcome.js";
import { planText } from "./views/plan.js";
import { hasNewRules } from "./apply/access.js";
import { type ApplyOptions, applyPlan } from "./apply/apply.js";
import type { Problem } from "./apply/problems.js";
import { isReverted, revertUpdate } from "./apply/revert.js";
import type { Stage } from "./apply/stages.js";
import { type Connections, withConnections } from "./connections.js";
import { readFootprint } from "./footprint.js";
import { writeFilesForGit } from "./views/files-for-git.js";
import { programOf } from "./plan/installed.js";
import type { InstallRequest } from "./plan/choices.js";
import { jobFilesOf } from "./plan/job-files.js";
import { type Plan, trustOf } from "./plan/plan.js";
import { programRefusals, refusalsOf, refuseFor } from "./plan/refusals.js";
import { staleSidecarRefusals } from "./plan/stale-sidecars.js";
import { prepareInstall, previewRebalancing } from "./prepare.js";
import { downloadAndPack, packWithoutDownload, resolveDownloads, type Upload } from "./program.js";
import { readRecord } from "./record.js";
import { surveyAgain } from "./survey.js";

interface InstallFlags {
  json?: boolean | undefined;
  yes: boolean;
  "dry-run": boolean;
  output?: string | undefined;
  timeout: number;
  url?: string[] | undefined;
  sha256?: string[] | undefined;
}

export interface Output {
  log(line: string): void;
  /** Progress goes to standard error. */
  note(line: string): void;
}

/** Progress that keeps changing gets one line in this time. */
const PROGRESS_INTERVAL_MS = 5_000;

export async function runInstall(given: InstallRequest, flags: InstallFlags, output: Output) {
  requireAnswerForJson(flags);
  return withConnections(async (connections) => {
    const request = await withDownloads(connections, given, flags);
    const { plan: shown, planWithNewKey } = await prepareInstall(connections, request);
    const { packed, missing } = await packWithoutDownload(uploadedArchitectures(shown), output.note);
    const packAll = async () => [
      ...packed,
      ...(await Promise.all(missing.map((one) => downloadAndPack(one, output.note)))),
    ];
    const newKeyFile = planWithNewKey && defaultOperatorFile();
    const changes = await compareJobs(connections, shown, packed, missing);
    const changesAccess = await hasNewRules(connections, shown);
    const rebalancing = await previewRebalancing(connections, shown);
    const details = { ...changes, changesAccess, rebalancing, nodeJsDownloads: missing, newKeyFile, nowMs: Date.now() };
    output.log(`${planText(shown, details, stdoutTableOptions().columns)}\n`);
    if (flags.output !== undefined) {
      const jobs = jobFilesOf(shown, [...shown.choices.downloads, ...(await packAll())]);
      output.log(`Wrote ${listText(writeFilesForGit(flags.output, jobs, shown.rights))} to ${flags.output}.`);
    }
    if (flags["dry-run"]) {
      output.log("Nothing was changed.");
      return resultOf(shown, { problems: [], leftOut: [] }, true);
    }
    if (!flags.yes) await confirm("Go ahead?");
    const uploads = await packAll();
    refuseFor(programRefusals(shown, uploads));
    const survey = await surveyAgain(connections, shown.survey);
    refuseFor(refusalsOf({ ...shown, survey }, request));
    refuseFor(await staleSidecarRefusals(connections.nomad, survey));
    if (newKeyFile !== undefined) createOperatorKey(newKeyFile);
    const plan = planWithNewKey?.() ?? shown;
    const readNodes = (applied: Plan) =>
      readCluster(connections.consul, { datacenter: connections.datacenter, trust: trustOf(applied) });
    const result = await carryOut(connections, plan, { uploads, readNodes, timeoutMs: flags.timeout * 1_000 }, output);
    if (result.problems.length === 0 && flags.json !== true)
      output.log(listingText(await readNodes(plan), plan.parsed.probePeers, stdoutTableOptions(), Date.now()));
    return result;
  });
}

async function withDownloads({ nomad }: Connections, request: InstallRequest, { url, sha256 = [] }: InstallFlags) {
  if (url === undefined) return request;
  const stored = (await readRecord(nomad))?.choices?.downloads ?? [];
  const downloads = await resolveDownloads(url, sha256, { release: request.release, stored });
  return { ...request, choices: { ...request.choices, downloads } };
}

function uploadedArchitectures({ choices, clients }: Plan): Set<string> {
  return new Set(choices.downloads.length > 0 ? [] : clients.capable.map(({ architecture }) => architecture).sort());
}

/** The checksum for a `missing` architecture is not known yet, so the comparison assumes the checksum that runs. */
async function compareJobs({ nomad }: Connections, plan: Plan, packed: readonly Upload[], missing: readonly string[]) {
  const { sidecarJob } = plan.survey;
  const running = (architecture: string) => programOf(sidecarJob, architecture);
  const tarballs = [
    ...plan.choices.downloads,
    ...packed,
    ...missing.map((architecture) => ({ architecture, sha256: running(architecture) ?? "unknown" })),
  ];
  const jobs = jobFilesOf(plan, tarballs);
  return {
    differs: {
      sidecar: await nomad.differs(jobs.sidecar),
      controller: jobs.controller !== undefined && (await nomad.differs(jobs.controller)),
    },
    isNewProgram:
      sidecarJob !== undefined && tarballs.some(({ architecture, sha256 }) => running(architecture) !== sha256),
  };
}

async function carryOut(
  connections: Connections,
  plan: Plan,
  options: Omit<ApplyOptions, "onProgress" | "onStep">,
  output: Output,
) {
  let last = { text: "", atMs: -Infinity };
  const onProgress = (stages: readonly Stage[]) => {
    const now = { text: progressText(stages), atMs: performance.now() };
    if (now.text === last.text || now.atMs - last.atMs < PROGRESS_INTERVAL_MS) return;
    last = now;
    output.note(now.text);
  };
  // A step can quote a task's log.
  const onStep = (text: string) => output.note(printable(text));
  const reporting = { ...options, onProgress, onStep };
  const before = await readFootprint(connections, plan);
  const outcome = await applyPlan(connections, plan, reporting);
  // A failed read must not keep a bad update from being reverted.
  const after = await readFootprint(connections, plan).catch(() => undefined);
  const result = {
    ...resultOf(plan, outcome, false),
    changed: outcome.hasUploaded || !isDeepStrictEqual(after, before),
  };
  for (const { name, reason } of outcome.leftOut) output.log(`${name} ${reason}, and was left out.`);
  if (outcome.holds.length > 0) output.note(`warning: ${printable(holdText(outcome.holds))}`);
  if (outcome.problems.length > 0) {
    output.note(problemsText(outcome.problems, result.clients));
    const revert = outcome.isFailedUpdate
      ? await revertUpdate(connections, plan, outcome.recordIndex, reporting)
      : undefined;
    output.note(adviceText(plan, outcome.canSpread, revert));
    return { ...result, reverted: isReverted(revert?.result) };
  }
  output.log(`IBRL runs on ${pluralize(result.clients.length, "client")}.`);
  if (outcome.leftovers.length > 0) output.log(leftoversText(outcome.leftovers));
  output.log("");
  return result;
}

function resultOf({ installId, clients }: Plan, outcome: Record<"problems" | "leftOut", Problem[]>, dryRun: boolean) {
  const unserved = new Set([...outcome.problems, ...outcome.leftOut].map(({ name }) => name));
  return {
    schemaVersion: 1,
    installId,
    dryRun,
    changed: false,
    clients: clients.wanted.map(({ name }) => name).filter((name) => !unserved.has(name)),
    leftOut: [...clients.leftOut.map(({ client, reason }) => ({ name: client.name, reason })), ...outcome.leftOut],
    problems: outcome.problems,
    reverted: false,
  };
}
