/** Tests the choice of clients and the handling of failures. test/long/nomad-job.test.ts runs on a real Nomad. */
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import type { NomadVolumes, VolumeClient } from "../../../../../src/agents/nomad/volumes.js";
import {
  createStateVolumes,
  deleteVolumes,
  VOLUME_NAME,
  waitUntilReady,
} from "../../../../../src/cli/install/volumes/state-volumes.js";
import { skippingClock } from "../../../../harness/manual-clock.js";

const EVERYWHERE = { datacenters: ["*"], pool: "all", userId: 65_534 };
const READY = { version: "1.10.0", hasExecDriver: true, isReady: true, isEligible: true };
const client = (id: string, more: Partial<VolumeClient> = {}): VolumeClient => ({
  id,
  name: id,
  datacenter: "eu.1",
  pool: "default",
  ...READY,
  ...more,
});

function nomadWith(clients: VolumeClient[], withVolume: string[], change = (_id: string): void => {}): NomadVolumes {
  return {
    clientsWithout: () => Promise.resolve(clients),
    named: () => Promise.resolve(withVolume.map((id) => ({ id, clientId: id, state: "ready", modifyIndex: 1 }))),
    jobAllocations: () => Promise.resolve([]),
    evaluateJob: () => Promise.resolve(),
    create: (_, id) => Promise.resolve(id).then(change),
    delete: (id) => Promise.resolve(id).then(change),
  };
}

describe("createStateVolumes", () => {
  test.each([
    [{}, ["a", "b", "c"]],
    [{ pool: "edge" }, ["b"]],
    [{ datacenters: ["eu.*"] }, ["a", "b"]],
    [{ datacenters: ["eu", "*-2"] }, ["c"]],
  ])(
    "with %j creates volumes on %j, but not on clients that cannot run the job or just got one",
    async (scope, done) => {
      const skipped = [client("down", { isReady: false }), client("windows", { hasExecDriver: false }), client("new")];
      const clients = [client("a"), client("b", { pool: "edge" }), client("c", { datacenter: "eu-2" }), ...skipped];
      expect(await createStateVolumes(nomadWith(clients, ["new"]), { ...EVERYWHERE, ...scope })).toEqual({
        done,
        failed: [],
      });
    },
  );

  test("continues after an old or failing client, but rejects if the permission is missing", async () => {
    const failingWith = (code: NomadError["code"]) =>
      nomadWith([client("old", { version: "1.9.7" }), client("a"), client("b", { version: "2.0.1" })], [], (id) => {
        if (id === "a") throw new NomadError(code, "create volume", "refused");
      });
    expect(await createStateVolumes(failingWith("server"), EVERYWHERE)).toEqual({
      done: ["b"],
      failed: [
        { client: "old", reason: "it runs Nomad 1.9.7, and dynamic host volumes need 1.10" },
        { client: "a", reason: "refused" },
      ],
    });
    await expect(createStateVolumes(failingWith("permission"), EVERYWHERE)).rejects.toThrow("refused");
  });
});

test("waitUntilReady: waits until a client reports its volume, but not forever", async () => {
  const clock = skippingClock();
  const clientsWithout = async () => [client("stuck"), ...(clock.ms < 7_000 ? [client("slow")] : [])];
  const wait = (...done: string[]) =>
    waitUntilReady({ ...nomadWith([], []), clientsWithout }, { done, failed: [] }, clock);
  expect([await wait("slow"), clock.ms]).toEqual([{ done: ["slow"], failed: [] }, 8_000]);
  expect(await wait("slow", "stuck")).toMatchObject({ done: ["slow"], failed: [{ client: "stuck" }] });
});

test("deleteVolumes: waits for a volume that is in use, but not forever, and spares a held client", async () => {
  const clock = skippingClock();
  const nomad = nomadWith([], ["stopping", "stuck", "held"], (id) => {
    if (id === "stuck" || clock.ms < 15_000) throw new NomadError("conflict", "delete volume", "in use");
  });
  const isHeld = async (id: string) => id === "held";
  expect(await deleteVolumes(nomad, { name: VOLUME_NAME, force: false, isHeld }, clock)).toEqual({
    done: ["stopping"],
    failed: [{ client: "stuck", reason: "in use" }],
  });
});
