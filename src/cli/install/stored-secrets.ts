/** Reads the tokens of an install, and which items of its Nomad variables are in use. */
import type { NomadAdmin } from "../../agents/nomad/admin/connect.js";
import type { SubmittedJob } from "../../agents/nomad/admin/jobs.js";
import type { Connections } from "./connections.js";
import { aclName, JOB_OF_ROLE, type TokenRole } from "./names.js";

/** Each role's map can have the keys `consul_token` and `nomad_token`. */
export type Tokens = Readonly<Record<TokenRole, ReadonlyMap<string, string>>>;
/** The names of the items, by the path of their variable. */
export type ItemsInUse = ReadonlyMap<string, ReadonlySet<string>>;

/** The templates in nomad/jobs/ read an item in this form. */
const ITEM_IN_TEMPLATE = /nomadVar "([^"]+)" \}\}[^{]*\{\{ \.(\w+)/g;

export function itemsNamedBy({ groups }: SubmittedJob): { path: string; item: string }[] {
  const templates = groups.flatMap(({ tasks }) => tasks).flatMap((task) => task.templates);
  return [...templates.join("\n").matchAll(ITEM_IN_TEMPLATE)].map(([, path = "", item = ""]) => ({ path, item }));
}

/** An item is in use if a registered job names it, or if the job version of a live allocation does. */
export async function readItemsInUse(nomad: NomadAdmin): Promise<ItemsInUse> {
  const inUse = new Map<string, Set<string>>();
  for (const jobId of Object.values(JOB_OF_ROLE)) {
    const live = (await nomad.taskAllocations(jobId)).filter(({ hasEnded }) => !hasEnded);
    const onePerVersion = [...new Map(live.map(({ jobVersion, id }) => [jobVersion, id])).values()];
    const jobs = await Promise.all([nomad.submittedJob(jobId), ...onePerVersion.map(nomad.jobOfAllocation)]);
    for (const { path, item } of jobs.flatMap((job) => (job ? itemsNamedBy(job) : [])))
      inUse.getOrInsert(path, new Set()).add(item);
  }
  return inUse;
}

/** Asks Consul and Nomad instead of the variables, because a variable can hold a token that was revoked. */
export async function readTokens(connections: Connections, installId: string | undefined): Promise<Tokens> {
  const ofRole = async (role: TokenRole) =>
    installId === undefined ? new Map<string, string>() : tokensNamed(connections, aclName(installId, role));
  return { sidecar: await ofRole("sidecar"), controller: await ofRole("controller") };
}

async function tokensNamed({ consulAdmin, nomad, consulHasAcls, nomadHasAcls }: Connections, name: string) {
  const tokens = new Map<string, string>();
  if (consulHasAcls) {
    const policy = (await consulAdmin.policies()).find((one) => one.name === name);
    const token = policy && (await consulAdmin.tokensWithPolicy(policy.id)).find((one) => one.description === name);
    if (token !== undefined) tokens.set("consul_token", await consulAdmin.tokenSecret(token.accessor));
  }
  if (nomadHasAcls) {
    const token = (await nomad.tokens()).find((one) => one.name === name);
    if (token !== undefined) tokens.set("nomad_token", await nomad.tokenSecret(token.accessor));
  }
  return tokens;
}
