import { jobFileCalls } from "../../../../../src/agents/nomad/admin/jobs.js";

test("a job version's digest depends on its settings, but neither on their order nor on the version's number", async () => {
  const Versions = [
    { A: "1", B: "2" },
    { B: "2", A: "1" },
    { A: "2", B: "1" },
  ].map((Env, Version) => ({
    Version,
    JobModifyIndex: 10 + Version,
    NodePool: "all",
    Priority: 10,
    Datacenters: ["*"],
    TaskGroups: [{ Name: "sidecar", Tasks: [{ Name: "sidecar", Driver: "exec", Env }] }],
  }));
  const versions = await jobFileCalls(async (_, decode) => decode({ Versions })).jobVersions("hypercore-ibrl");
  const [first, reordered, changed] = versions.map(({ digest }) => digest);
  expect(reordered).toBe(first);
  expect(changed).not.toBe(first);
});
