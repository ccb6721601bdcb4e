/** Takes `hypercore install` from its plan, through its question, to its result. */
import { listText } from "../../beacon/text/figure-text.js";
import { createOperatorKey, defaultOperatorFile } from "../local/operator-file.js";
import { stdoutTableOptions } from "../terminal/columns.js";
import { confirm, requireAnswerForJson } from "../terminal/confirm.js";
import { pluralize } from "../terminal/format-values.js";
import { leftoversText, problemsText, progressText } from "../views/install/outcome.js";
import { planText } from "../views/install/plan.js";
import { expectedVersions } from "./apply/access.js";
import { applyPlan } from "./apply/apply.js";
import type { Problem } from "./apply/problems.js";
import type { Stage } from "./apply/stages.js";
import { type Connections, withConnections } from "./connections.js";
import { writeFilesForGit } from "./files-for-git.js";
import type { InstallRequest } from "./plan/choices.js";
import { jobFilesOf } from "./plan/job-files.js";
import type { Plan } from "./plan/plan.js";
import { prepareInstall } from "./prepare.js";
import { packUpload, resolveDownloads, type Tarball, type Upload } from "./program.js";
import { manualLeftovers } from "./remove/leftovers.js";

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

export async function runInstall(request: InstallRequest, flags: InstallFlags, output: Output) {
  requireAnswerForJson(flags);
  return withConnections(async (connections) => {
    const downloads = flags.url ? await resolveDownloads(flags.url, flags.sha256 ?? []) : request.downloads;
    const { plan: shown, planWithNewKey } = await prepareInstall(connections, { ...request, downloads });
    const uploads = await packUploads(shown, output);
    const tarballs = uploads.length > 0 ? uploads : shown.choices.downloads;
    const jobs = jobFilesOf(shown, tarballs, await expectedVersions(connections, shown));
    const differs = {
      sidecar: await connections.nomad.differs(jobs.sidecar),
      controller: jobs.controller !== undefined && (await connections.nomad.differs(jobs.controller)),
    };
    const newKeyFile = planWithNewKey && defaultOperatorFile();
    const details = { differs, isNewProgram: isNewProgram(shown, tarballs), newKeyFile };
    output.log(`${planText(shown, details, stdoutTableOptions().columns)}\n`);
    if (flags.output !== undefined)
      output.log(`Wrote ${listText(writeFilesForGit(flags.output, jobs, shown.rights))} to ${flags.output}.`);
    if (flags["dry-run"]) {
      output.log("Nothing was changed.");
      return resultOf(shown, { problems: [], leftOut: [] }, true);
    }
    if (!flags.yes) await confirm("Go ahead?");
    if (newKeyFile !== undefined) createOperatorKey(newKeyFile);
    return carryOut(connections, planWithNewKey?.() ?? shown, { uploads, timeoutMs: flags.timeout * 1_000 }, output);
  });
}

function isNewProgram({ survey }: Plan, tarballs: readonly Tarball[]): boolean {
  const running = survey.sidecarJob?.groups[0]?.tasks[0]?.env;
  return (
    running !== undefined &&
    tarballs.some(({ architecture, sha256 }) => running.get(`SHA256_${architecture}`) !== sha256)
  );
}

async function packUploads({ choices, clients }: Plan, { note }: Output): Promise<Upload[]> {
  if (choices.downloads.length > 0) return [];
  const uploads: Upload[] = [];
  for (const architecture of new Set(clients.capable.map((client) => client.architecture).sort())) {
    note(`Packing the program for ${architecture}`);
    uploads.push(await packUpload(architecture, note));
  }
  return uploads;
}

async function carryOut(
  connections: Connections,
  plan: Plan,
  options: { uploads: Upload[]; timeoutMs: number },
  output: Output,
) {
  let last = { text: "", atMs: -Infinity };
  const onProgress = (stages: readonly Stage[]) => {
    const now = { text: progressText(stages), atMs: performance.now() };
    if (now.text === last.text || now.atMs - last.atMs < PROGRESS_INTERVAL_MS) return;
    last = now;
    output.note(now.text);
  };
  const outcome = await applyPlan(connections, plan, { ...options, onProgress, onStep: output.note });
  const result = resultOf(plan, outcome, false);
  for (const { name, reason } of outcome.leftOut) output.log(`${name} ${reason}, and was left out.`);
  if (outcome.problems.length > 0) output.note(problemsText(outcome.problems));
  else {
    // The old job's tokens are needed to go back to it, so they stay until the operator deletes them.
    const leftovers = [...outcome.leftovers, ...(plan.takeover ? await manualLeftovers(connections, plan.survey) : [])];
    output.log(`IBRL runs on ${pluralize(result.document.clients.length, "client")}.`);
    if (leftovers.length > 0) output.log(leftoversText(leftovers));
    output.log("");
  }
  return result;
}

function resultOf(
  { installId, clients, parsed }: Plan,
  outcome: Record<"problems" | "leftOut", Problem[]>,
  dryRun: boolean,
) {
  const unserved = new Set([...outcome.problems, ...outcome.leftOut].map(({ name }) => name));
  const document = {
    schemaVersion: 1,
    installId,
    dryRun,
    clients: clients.wanted.map(({ name }) => name).filter((name) => !unserved.has(name)),
    leftOut: [...clients.leftOut.map(({ client, reason }) => ({ name: client.name, reason })), ...outcome.leftOut],
    problems: outcome.problems,
  };
  return { document, operatorKeys: parsed.operatorKeys };
}
