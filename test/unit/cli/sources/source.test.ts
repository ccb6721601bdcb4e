import { type ClusterSource, readNodes } from "../../../../src/cli/sources/source.js";

const empty = (kind: string) =>
  ({ endpoint: { kind }, read: async () => ({ views: [], silent: [] }) }) as unknown as ClusterSource;

test("readNodes takes an empty list from a sidecar for its start, and one from Consul for the cluster", async () => {
  await expect(readNodes(empty("sidecar"))).rejects.toMatchObject({ code: "starting" });
  expect(await readNodes(empty("consul"))).toEqual([]);
});
