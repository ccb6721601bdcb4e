/** Tests what a failed update goes back to. test/long/failed-updates.test.ts reverts on real Nomad. */
import type { NomadAdmin } from "../../../../src/agents/nomad/admin/connect.js";
import type { JobVersion } from "../../../../src/agents/nomad/admin/jobs.js";
import { revertJobs } from "../../../../src/cli/install/apply/revert.js";
import {
  markWorkingVersionStable,
  readFallback,
  readVersionToKeep,
} from "../../../../src/cli/install/apply/working-version.js";
import { SIDECAR_JOB } from "../../../../src/cli/install/names.js";
import { readRecord, RECORD_VARIABLE } from "../../../../src/cli/install/record.js";
import { allocation, installed, planned, variableCalls } from "../../../harness/install-plans.js";

const survey = installed({}, { sidecarMemoryMb: 999 });
const FALLBACK = { choices: planned().choices, release: "1.3.0", sidecarDigest: "good", controllerDigest: "good" };

/** Each version is named by its digest, the oldest first, and reads the item of that name. */
function history(digests: readonly string[]): JobVersion[] {
  const versions = digests.map((digest, version) => ({
    digest,
    version,
    meta: new Map(digest === "manual" ? [] : [["install_id", survey.record?.id]]),
    groups: [{ tasks: [{ templates: [`{{ with nomadVar "files" }}{{ .${digest} }}{{ end }}`] }] }],
  }));
  return versions.toReversed() as unknown as JobVersion[];
}

/** Each version of the sidecars has one allocation, which is healthy unless the version is "bad". */
async function revert({ sidecars = ["good", "bad"], controllers = ["good", "bad"], items = ["good"], index = 1 }) {
  const reverted: string[] = [];
  const variables = new Map([
    [RECORD_VARIABLE, new Map([["record", JSON.stringify({ v: 1, ...survey.record, fallback: FALLBACK })]])],
    ["files", new Map(items.map((item) => [item, "content"]))],
  ]);
  const nomad = {
    ...variableCalls(variables),
    putVariable: async (path: string, stored: Map<string, string>) => variables.set(path, stored),
    jobVersions: async (jobId: string) => history(jobId === SIDECAR_JOB ? sidecars : controllers),
    taskAllocations: async () => sidecars.map((id, jobVersion) => allocation(id, { id, jobVersion })),
    passesChecks: async (id: string) => id !== "bad",
    revert: async (jobId: string, { to }: { to: number }) =>
      reverted.push(`${jobId === SIDECAR_JOB ? "sidecars" : "controllers"} to ${to}`),
  } as unknown as NomadAdmin;
  const result = await revertJobs(nomad, index);
  const record = await readRecord(nomad);
  return { result, reverted, recorded: [record?.release, record?.choices?.sidecarMemoryMb] };
}

describe("revertJobs", () => {
  test.each([
    {
      title: "skips a bad predecessor",
      given: { sidecars: ["older", "good", "bad", "bad"] },
      reverted: ["sidecars to 1", "controllers to 0"],
    },
    {
      title: "completes Nomad's own revert",
      given: { sidecars: ["good", "bad", "good"] },
      reverted: ["controllers to 0"],
    },
    { title: "leaves unchanged controllers alone", given: { controllers: ["good"] }, reverted: ["sidecars to 0"] },
  ])("$title, and restores the record", async ({ given, reverted }) => {
    expect(await revert(given)).toEqual({ result: "all", reverted, recorded: ["1.3.0", 192] });
  });

  test.each([{ controllers: [] }, { sidecars: ["other", "bad"], items: ["other", "good"] }])(
    "with %j, reverts only the sidecars",
    async (given) => {
      expect(await revert(given)).toEqual({
        result: "sidecars",
        reverted: ["sidecars to 0"],
        recorded: ["1.4.0", 999],
      });
    },
  );

  test.each([
    [{ sidecars: ["bad", "bad"] }, "no-working-version"],
    [{ sidecars: ["manual", "bad", "bad"] }, "no-working-version"],
    [{ items: ["bad"] }, "files-deleted"],
    [{ index: 0 }, "overtaken"],
  ])("with %j, changes nothing: %s", async (given, result) => {
    expect(await revert(given)).toEqual({ result, reverted: [], recorded: ["1.4.0", 999] });
  });
});

describe("readVersionToKeep", () => {
  test.each([
    { title: "prefers a version with a healthy sidecar", healthy: "older", fallback: FALLBACK, kept: "older" },
    { title: "keeps that of an unfinished run while all checks fail", fallback: FALLBACK, kept: "good" },
    { title: "keeps the current one while all checks fail", kept: "current" },
  ])("$title", async ({ healthy, fallback, kept }) => {
    const digests = ["older", "good", "current"];
    const nomad = {
      jobVersions: async () => history(digests),
      taskAllocations: async () => digests.map((id, jobVersion) => allocation(id, { id, jobVersion })),
      passesChecks: async (id: string) => id === healthy,
    } as unknown as NomadAdmin;
    const plan = planned({ ...survey, record: { ...survey.record!, ...(fallback && { fallback }) } });
    expect((await readVersionToKeep(nomad, plan))?.digest).toBe(kept);
  });
});

describe("readFallback", () => {
  test.each([
    { title: "keeps the fallback of a run that submitted nothing", jobs: ["good"], working: "good", memoryMb: 192 },
    { title: "keeps the fallback of a run that failed", jobs: ["good", "bad"], working: "good", memoryMb: 192 },
    { title: "takes the record once its job works", jobs: ["good", "next"], working: "next", memoryMb: 999 },
    { title: "never takes the record of a broken job", jobs: ["other", "bad"], working: "other", memoryMb: undefined },
  ])("$title", async ({ jobs, working, memoryMb }) => {
    const versions = history(jobs);
    const plan = planned({ ...survey, sidecarJob: versions[0], record: { ...survey.record!, fallback: FALLBACK } });
    const fallback = await readFallback(
      {} as NomadAdmin,
      plan,
      versions.find(({ digest }) => digest === working)!,
    );
    expect(fallback?.choices.sidecarMemoryMb).toBe(memoryMb);
  });
});

describe("markWorkingVersionStable", () => {
  test.each([
    { title: "marks the current version", digests: ["older", "good"], isStable: false, marked: [1] },
    { title: "writes nothing if that is stable", digests: ["older", "good"], isStable: true, marked: [] },
    { title: "spares an earlier version", digests: ["good", "bad"], isStable: false, marked: [] },
    { title: "spares a version without a healthy sidecar", digests: ["bad"], isStable: false, marked: [] },
  ])("$title", async ({ digests, isStable, marked }) => {
    const versions: number[] = [];
    const nomad = {
      jobVersions: async () => history(digests).map((job) => ({ ...job, isStable })),
      taskAllocations: async () => digests.map((id, jobVersion) => allocation(id, { id, jobVersion })),
      passesChecks: async (id: string) => id !== "bad",
      markStable: async (_: string, version: number) => versions.push(version),
    } as unknown as NomadAdmin;
    await markWorkingVersionStable(nomad, survey.record?.id ?? "");
    expect(versions).toEqual(marked);
  });
});
