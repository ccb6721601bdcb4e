import { Parser } from "@oclif/core";
import { choicesIn } from "../../../../src/cli/install/install-choices.js";
import { readRecord } from "../../../../src/cli/install/record.js";
import Install from "../../../../src/commands/install.js";
import { DOWNLOAD, installed, planned } from "../../../harness/install-plans.js";

const choicesOf = async (...args: string[]) => choicesIn((await Parser.parse(args, { flags: Install.flags })).flags);

/** None of these choices has its default. */
const CHOICES_OF_0_10 = {
  settings: { CONSUL_HTTP_ADDR: "http://127.0.0.1:18500", IBRL_BEACON_PRICE: "0.07" },
  hasPlacement: false,
  followNamespaces: ["shop"],
  datacenters: ["lis-*"],
  pool: "default",
  excluded: ["id-of-c"],
  priority: 35,
  sidecarMemoryMb: 320,
  stagger: "45s",
  state: "sticky",
  downloads: [DOWNLOAD],
  mayCreateVolumes: true,
};

function recordWith(choices: object) {
  const record = JSON.stringify({ v: 1, id: "0123abcd", consulDatacenter: "lis", release: "0.10.0", choices });
  return readRecord({ variable: async () => ({ index: 4, items: new Map([["record", record]]) }) });
}

describe("choicesIn", () => {
  test.each([
    { args: [], choices: {} },
    { args: ["--no-placement", "--sidecar-memory", "256"], choices: { hasPlacement: false, sidecarMemoryMb: 256 } },
    { args: ["--create-volumes", "--node-pool", "edge"], choices: { mayCreateVolumes: true, pool: "edge" } },
    { args: ["--nomad-datacenter", "a, b", "--nomad-datacenter", "c"], choices: { datacenters: ["a", "b", "c"] } },
    {
      args: ["--nomad-datacenter", "", "--node-pool", "", "--follow-namespace", ","],
      choices: { datacenters: ["*"], pool: "all", followNamespaces: [] },
    },
  ])("reads $args as $choices", async ({ args, choices }) => {
    expect(await choicesOf(...args)).toStrictEqual(choices);
  });
});

describe("the stored choices", () => {
  test("a run without flags keeps all those of release 0.10, and adds no setting", async () => {
    const { choices } = planned({ ...installed(), record: await recordWith(CHOICES_OF_0_10) }, await choicesOf());
    expect(choices).toEqual(expect.objectContaining(CHOICES_OF_0_10));
  });

  test("a record may lack a later release's choice, but not one that every release stores", async () => {
    expect((await recordWith({ ...CHOICES_OF_0_10, sidecarMemoryMb: undefined }))?.choices?.sidecarMemoryMb).toBe(192);
    await expect(recordWith({ ...CHOICES_OF_0_10, pool: undefined })).rejects.toThrow("was edited");
  });
});
