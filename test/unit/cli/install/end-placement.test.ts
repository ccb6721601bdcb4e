/** Tests which clients an uninstall makes eligible, with the ledger that a real leader left when it died. */
import type { Connections } from "../../../../src/cli/install/connections.js";
import { endPlacement } from "../../../../src/cli/install/apply/end-placement.js";
import { targetHistoryKey } from "../../../../src/features/steering/ranks/target-history.js";
import { EligibilityModel } from "../../../harness/eligibility-model.js";

const UNTIL_INELIGIBLE_S = 150;

const holding = (...ids: string[]) => ({ isHeld: async (id: string) => ids.includes(id) });

function consulOf({ kv, marks }: EligibilityModel) {
  const calls = { marks: marks.marks.bind(marks), removeMark: marks.removeMark.bind(marks) };
  return Object.assign(kv, { nodeEntry: async () => null }, calls);
}

function uninstall(model: EligibilityModel, endsRanks = true, held = holding()) {
  const consul = consulOf(model);
  const nomad = { steering: model.nomad(), clients: async () => [] };
  return endPlacement({ consul, nomad, datacenter: "dc1" } as unknown as Connections, held, { endsRanks });
}

/** Nodes 3 and 7 are bad. An operator has made node 12 ineligible and drained node 13, so two more can be taken out. */
function cluster(): EligibilityModel {
  const model = new EligibilityModel(24);
  for (const n of [3, 7]) model.setNode(n, "bad");
  model.setEligible(model.client(12), false);
  model.drainNode(13);
  return model;
}

async function leadAndDie(model: EligibilityModel, mode: "on" | "dry-run" = "on"): Promise<void> {
  model.startLeader(mode);
  await model.passSeconds(UNTIL_INELIGIBLE_S);
  model.killLeader();
  await model.passSeconds(600);
}

const phases = async (model: EligibilityModel) => (await model.ledger()).notes.map(({ phase }) => phase);

describe("endPlacement", () => {
  test("removes a client's ranks, its sides and the mark of its loan, and no other key, unless it is held", async () => {
    const meta = new Map(
      Object.entries({
        "unique.ibrl.rank.near": "1",
        "unique.ibrl.side.near": "far",
        "unique.ibrl.borrowed_until": "measured",
        ibrl_price: "0.04",
      }),
    );
    const consul = consulOf(new EligibilityModel(0));
    const nomad = {
      clients: async () => [{ id: "new", isReady: true }],
      clientDetails: async () => ({ meta }),
      setNodeMeta: async (_: string, unset: object) => Object.keys(unset).forEach((key) => meta.delete(key)),
    };
    const connections = { consul, nomad, datacenter: "dc1" } as unknown as Connections;
    await endPlacement(connections, holding("new"), { endsRanks: true });
    expect(meta.size).toBe(4);
    await endPlacement(connections, holding(), { endsRanks: true });
    expect([...meta.keys()]).toEqual(["ibrl_price"]);
  });

  test("puts an instance back into rotation that a dead leader has marked", async () => {
    const model = new EligibilityModel(3);
    model.addJobOnNodes("shop", [1, 2, 3]);
    model.marks.isAllowed = true;
    await model.marks.addMarks("node-3", ["_nomad-task-shop-2-group-web"]);
    expect(model.marks.present).toHaveLength(1);
    await uninstall(model);
    expect(model.marks.present).toEqual([]);
  });

  test.each([true, false])("deletes the targets' history only if it ends the ranks: %s", async (endsRanks) => {
    const model = new EligibilityModel(0);
    await model.kv.kvPut(targetHistoryKey("dc1"), "{}");
    await uninstall(model, endsRanks);
    expect(model.kv.entries.has(targetHistoryKey("dc1"))).toBe(!endsRanks);
  });

  test.each<{ title: string; operate: (model: EligibilityModel) => void; left: number[] }>([
    { title: "has done nothing", operate: () => {}, left: [12, 13] },
    { title: "has drained one of them", operate: (model) => model.drainNode(7), left: [7, 12, 13] },
    { title: "is draining one of them", operate: (model) => (model.client(7).isDraining = true), left: [7, 12, 13] },
    {
      title: "has made one of them eligible and ineligible again",
      operate: (model) => [true, false].forEach((isEligible) => model.setEligible(model.client(7), isEligible)),
      left: [7, 12, 13],
    },
    {
      title: "has purged one of them",
      operate: (model) => model.failures.set("read client-3", "not-found"),
      left: [3, 12, 13],
    },
  ])("makes the leader's clients eligible, and no others, if the operator $title", async ({ operate, left }) => {
    const model = cluster();
    await leadAndDie(model);
    expect(model.ineligibleNodes).toEqual([3, 7, 12, 13]);
    operate(model);
    await uninstall(model);
    expect([model.ineligibleNodes, await phases(model)]).toEqual([left, []]);
  });

  test("leaves a held client ineligible, and in the ledger for the next run", async () => {
    const model = cluster();
    await leadAndDie(model);
    await uninstall(model, true, holding("client-7"));
    expect([model.ineligibleNodes, await phases(model)]).toEqual([[7, 12, 13], ["ineligible"]]);
    await uninstall(model);
    expect([model.ineligibleNodes, await phases(model)]).toEqual([[12, 13], []]);
  });

  test("leaves a bad client that an operator took out first", async () => {
    const model = cluster();
    model.setEligible(model.client(7), false);
    await leadAndDie(model);
    expect(await phases(model)).toEqual(["ineligible", "operator"]);
    await uninstall(model);
    expect(model.ineligibleNodes).toEqual([7, 12, 13]);
  });

  test("leaves a client that an operator took out during a dry run", async () => {
    const model = cluster();
    await leadAndDie(model, "dry-run");
    model.setEligible(model.client(7), false);
    await uninstall(model);
    expect([model.ineligibleNodes, model.calls]).toEqual([[7, 12, 13], []]);
  });

  test("tells a call that the leader never confirmed from an operator's later one", async () => {
    const model = cluster();
    model.failures.set("client-7 ineligible", "unreachable");
    model.afterCall = () => model.killLeader();
    await leadAndDie(model);
    expect([model.ineligibleNodes, await phases(model)]).toEqual([
      [3, 12, 13],
      ["disabling", "disabling"],
    ]);
    model.setEligible(model.client(7), false);
    await uninstall(model);
    expect(model.ineligibleNodes).toEqual([7, 12, 13]);
  });

  test("forgets the written policies before the slow removal of the ranks", async () => {
    const model = cluster();
    const calls: string[] = [];
    const consul = Object.assign(consulOf(model), {
      kvDelete: async () => void calls.push("forget"),
    });
    const clients = async () => {
      calls.push("remove ranks");
      return [];
    };
    await endPlacement({ consul, nomad: { clients }, datacenter: "dc1" } as unknown as Connections, holding(), {
      endsRanks: true,
    });
    expect([...new Set(calls)]).toEqual(["forget", "remove ranks"]);
  });

  test("changes nothing while other placers run", async () => {
    const model = cluster();
    await leadAndDie(model);
    await uninstall(model, false);
    expect([model.ineligibleNodes, await phases(model)]).toEqual([
      [3, 7, 12, 13],
      ["ineligible", "ineligible"],
    ]);
  });
});
