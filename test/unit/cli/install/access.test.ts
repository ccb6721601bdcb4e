/** Tests which tokens, policies and stored files a run deletes. */
import type { NomadAdmin } from "../../../../src/agents/nomad/admin/connect.js";
import { revokeAccess } from "../../../../src/cli/install/apply/access.js";
import { storeSecrets } from "../../../../src/cli/install/apply/secrets.js";
import type { Connections } from "../../../../src/cli/install/connections.js";
import { SECRETS_VARIABLES, VARIABLES_OF_0_8 } from "../../../../src/cli/install/names.js";
import { allocation, onNomad, planned, variableCalls } from "../../../harness/install-plans.js";

describe("revokeAccess", () => {
  const NAMES = ["0123abcd-sidecar", "0123abcd-controller", "ffffffff-sidecar"].map((name) => `hypercore-ibrl-${name}`);
  const allOf = (role: string) =>
    ["consul token", "consul policy", "nomad token", "nomad policy"].map((kind) => `${kind} ${role}`);

  test.each([
    { title: "an uninstall", kept: undefined, expected: [...allOf("sidecar"), ...allOf("controller")] },
    { title: "an unchanged install", kept: planned(onNomad("1.10.5")), expected: [] },
    {
      title: "--no-placement",
      kept: planned(onNomad("1.10.5"), { hasPlacement: false }),
      expected: allOf("controller"),
    },
    { title: "a switch to the workload identity", kept: planned(), expected: ["nomad token sidecar"] },
  ])("$title deletes only the install's surplus", async ({ kept, expected }) => {
    const deleted: string[] = [];
    const remove = (kind: string) => async (name: string) =>
      deleted.push(`${kind} ${name.replace("hypercore-ibrl-0123abcd-", "")}`);
    const consulAdmin = {
      policies: async () => NAMES.map((name) => ({ id: name, name })),
      tokensWithPolicy: async (id: string) =>
        [id, "a person's token"].map((name) => ({ accessor: name, description: name })),
      putPolicy: async () => "renewed",
      deleteToken: remove("consul token"),
      deletePolicy: remove("consul policy"),
    };
    const nomad = {
      tokens: async () => [...NAMES, "Bootstrap Token"].map((name) => ({ accessor: name, name })),
      policyNames: async () => NAMES,
      deleteToken: remove("nomad token"),
      deletePolicy: remove("nomad policy"),
    };
    const connections = { consulAdmin, nomad, consulHasAcls: true, nomadHasAcls: true } as unknown as Connections;
    await revokeAccess(connections, "0123abcd", kept);
    expect(deleted.sort()).toEqual(expected.toSorted());
  });
});

describe("storeSecrets", () => {
  const [path, oldPath] = [SECRETS_VARIABLES.sidecar, VARIABLES_OF_0_8.sidecar];

  /** Each allocation runs a job version of its own, which reads one item. */
  async function storeBeside(readers: readonly { path: string; item: string; hasEnded?: boolean }[]) {
    const variables = new Map<string, ReadonlyMap<string, string>>([
      [path, new Map([1, 2, 3].map((number) => [`consul_ca_${number}`, `CA ${number}`]))],
      [oldPath, new Map([["consul_ca", "CA of 0.8"]])],
    ]);
    const templates = readers.map((one) => `{{ with nomadVar "${one.path}" }}{{ .${one.item} }}{{ end }}`);
    const nomad = {
      ...variableCalls(variables),
      submittedJob: async () => undefined,
      taskAllocations: async () =>
        readers.map(({ hasEnded = false }, index) =>
          allocation("a", { id: String(index), jobVersion: index, hasEnded }),
        ),
      jobOfAllocation: async (id: string) => ({ groups: [{ tasks: [{ templates: [templates[Number(id)]] }] }] }),
    } as unknown as NomadAdmin;
    const plan = planned(
      { variables, consulHasAcls: false, nomadHasAcls: false },
      { set: { "consul-http-addr": "https://127.0.0.1:8501" }, consulCa: "CA 4" },
    );
    await storeSecrets(nomad, plan, plan.survey.tokens);
    return {
      current: Object.fromEntries(variables.get(path) ?? []),
      old: Object.fromEntries(variables.get(oldPath) ?? []),
    };
  }

  test("leaves each item that a live allocation reads, in both layouts", async () => {
    const stored = await storeBeside([
      { path: oldPath, item: "consul_ca" },
      { path, item: "consul_ca_1" },
      { path, item: "consul_ca_2", hasEnded: true },
      { path, item: "consul_ca_3" },
    ]);
    expect(stored).toEqual({
      current: { consul_ca_1: "CA 1", consul_ca_3: "CA 3", consul_ca_4: "CA 4" },
      old: { consul_ca: "CA of 0.8" },
    });
  });

  test("keeps no outdated file after the rollout", async () => {
    expect(await storeBeside([{ path, item: "consul_ca_4" }])).toEqual({
      current: { consul_ca_4: "CA 4" },
      old: {},
    });
  });
});
