import { jest } from "@jest/globals";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

/** Node 3 has a worse rank than the others. `listed` is the job's entry in Nomad's list. */
function followingOnNodes(onNodes: number[]) {
  const model = new EligibilityModel(3);
  model.ranks = [1, 1, 3];
  const fields = { JobModifyIndex: 1 };
  const group = { Affinities: rankAffinities("near") };
  const job = model.addJobOnNodes("api", onNodes, { hasMeta: false, followsRanks: true, group, fields });
  const listed = { namespace: "default", jobId: "api", modifyIndex: 1 };
  const nomad = { ...model.nomad(), movableJobs: async () => [{ ...listed }] };
  const readJob = jest.spyOn(nomad, "job");
  model.nomad = () => nomad;
  model.startFollowingLeader();
  return { model, job, fields, listed, readJob };
}

describe("MovableJobs", () => {
  test("reads a job again only after the list has shown a change", async () => {
    const { model, fields, listed, readJob } = followingOnNodes([1, 2, 2]);
    await model.passSeconds(120);
    expect(readJob).toHaveBeenCalledTimes(1);
    fields.JobModifyIndex = listed.modifyIndex = 2;
    await model.passSeconds(120);
    expect(readJob).toHaveBeenCalledTimes(2);
  });

  test.each([
    { followsRanks: true, calls: ["stop api-2"] },
    { followsRanks: false, calls: [] },
  ])("heeds an edit that the list does not show yet: followsRanks $followsRanks", async ({ followsRanks, calls }) => {
    const { model, job, fields } = followingOnNodes([1, 2, 3]);
    await model.passSeconds(280);
    job.followsRanks = followsRanks;
    fields.JobModifyIndex = 2;
    await model.passSeconds(120);
    expect(model.calls).toEqual(calls);
  });
});
