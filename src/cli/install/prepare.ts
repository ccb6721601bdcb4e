/** Does everything that `hypercore install` does before it asks: it reads the cluster, plans, and checks the plan. */
import { randomBytes } from "node:crypto";
import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { findRotation } from "../../agents/consul/connect-ca.js";
import { certificatesIn } from "../../base/node/pem.js";
import { parseRankStatuses } from "../../features/steering/ranks/rank-status.js";
import { parseSelector } from "../../policy/file/service-selector.js";
import { readServiceJobs } from "../placement/jobs/service-jobs.js";
import { defaultOperatorFile, readOperatorKey } from "../trust/operator-file.js";
import type { Connections } from "./connections.js";
import { installedFiles } from "./plan/installed.js";
import { applyRequest, defaultChoices, type InstallRequest } from "./plan/choices.js";
import { type Plan, planInstall, type PlanInput } from "./plan/plan.js";
import { refusalsOf, refuseFor } from "./plan/refusals.js";
import { surveyCluster } from "./survey.js";

const OPERATOR_KEYS = "IBRL_OPERATOR_KEYS";

/** Rejects with CommandError, which lists every reason against the install, or with the error of a wrong setting. */
export async function prepareInstall(connections: Connections, request: InstallRequest) {
  const survey = await surveyCluster(connections);
  const { record } = survey;
  const storedFiles = installedFiles(survey);
  const before = { choices: record?.choices ?? defaultChoices(survey), files: storedFiles };
  const { choices, files } = applyRequest(before, request, survey);
  const isNew = record?.choices === undefined;
  const needsOperatorKey = isNew && !(OPERATOR_KEYS in choices.settings);
  const hasKeyFile = existsSync(defaultOperatorFile());
  const givenCa = "CONSUL_CACERT" in choices.settings ? files.get("consul_ca") : undefined;
  const cas =
    givenCa ?? (await readConsulCa(connections, survey.consulAgent.usesConnectCa)) ?? storedFiles.get("consul_ca");
  const consulCa = cas && (await withActiveRoot(cas, connections));
  const input: PlanInput = {
    choices,
    files: givenCa && consulCa ? new Map(files).set("consul_ca", consulCa) : files,
    survey,
    release: request.release,
    installId: record?.id ?? randomBytes(4).toString("hex"),
    consulCa,
  };
  const planWithKey = () => planInstall(withOperatorKey(input));
  const plan = needsOperatorKey && hasKeyFile ? planWithKey() : planInstall(input);
  refuseFor(refusalsOf(plan, request));
  return {
    plan,
    /** A new key is created only after the operator has agreed. This function then plans again, with that key. */
    planWithNewKey: needsOperatorKey && !hasKeyFile ? planWithKey : undefined,
  };
}

/** Reads the jobs as the leader would see them with the plan's selection. Rejects with NomadError. */
export async function previewRebalancing({ nomad }: Connections, { selection, survey }: Plan) {
  if (selection.include.length + selection.except.length === 0) return undefined;
  const ranked = survey.leaderLock === undefined ? [] : parseRankStatuses(survey.leaderLock);
  const targetServices = ranked.flatMap(({ targets = [] }) =>
    targets.map(({ selector }) => parseSelector(selector).service),
  );
  return readServiceJobs(nomad, { selection: { ...selection, targetServices }, mayMark: true, nodes: [] });
}

function withOperatorKey(input: PlanInput): PlanInput {
  const key = readOperatorKey(defaultOperatorFile()).publicKey.toHex();
  return { ...input, choices: { ...input.choices, settings: { ...input.choices.settings, [OPERATOR_KEYS]: key } } };
}

/** Lets an operator's own file follow the rotations of the Connect CA, if the file has one of its roots. */
async function withActiveRoot(cas: string, { consulAdmin }: Connections): Promise<string> {
  const rotation = findRotation(cas, await consulAdmin.connectRoots());
  return rotation === undefined ? cas : `${cas.trimEnd()}\n${rotation.rootPem}`;
}

/** Returns only certificates, because a file or directory of CAs can also hold a key. */
async function readConsulCa({ consulAdmin, consulTls: { caFile, caPath } }: Connections, usesConnectCa: boolean) {
  const inDirectory = (path: string) =>
    readdirSync(path, { recursive: true, encoding: "utf8" })
      .sort()
      .map((name) => join(path, name));
  const paths = caFile === null ? (caPath === null ? [] : inDirectory(caPath)) : [caFile];
  const texts = [
    ...paths.filter((path) => existsSync(path) && statSync(path).isFile()).map((path) => readFileSync(path, "utf8")),
    ...(usesConnectCa ? (await consulAdmin.connectRoots()).map(({ pem }) => pem) : []),
  ];
  const certificates = certificatesIn(texts.join("\n"));
  if (certificates.length === 0) return undefined;
  return [...new Set(certificates)].map((certificate) => `${certificate}\n`).join("");
}
