import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeNomadLeftovers } from "../../../../src/dev/agents/nomad-leftovers.js";
import { notLinux, testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

const directory = tempDir("leftovers-");

testUnless(notLinux)("removeNomadLeftovers: removes the cgroups of its own tasks, and no others", () => {
  const [run, root] = [join(directory, "run"), join(directory, "cgroup")];
  const groupsOf = (allocation: string): string[] =>
    ["nomad.slice/share.slice", "nomad.slice/reserve.slice", "cpuset/nomad/reserve", "memory/nomad"].map((parent) =>
      join(root, parent, `${allocation}.main.scope`),
    );
  const groups = [...groupsOf("own"), ...groupsOf("other"), join(root, "run-node-1.slice")];
  for (const path of [...groups, join(run, "node-1/nomad/data/alloc/own")]) mkdirSync(path, { recursive: true });
  removeNomadLeftovers(run, root);
  expect(groups.filter(existsSync)).toEqual(groupsOf("other"));
});

testUnless(notLinux)("removeNomadLeftovers: removes the file of its own network namespace if it is not mounted", () => {
  const [run, namespaces] = [join(directory, "bridged"), join(directory, "netns")];
  for (const path of [namespaces, join(run, "node-1/nomad/data/alloc/own")]) mkdirSync(path, { recursive: true });
  for (const allocation of ["own", "other"]) writeFileSync(join(namespaces, allocation), "");
  removeNomadLeftovers(run, join(directory, "no-cgroups"), namespaces);
  expect(readdirSync(namespaces)).toEqual(["other"]);
});
