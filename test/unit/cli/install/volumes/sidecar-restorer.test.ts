/** Tests when the job is evaluated. test/long/reboot.test.ts runs on a real Nomad. */
import { jest } from "@jest/globals";
import { SidecarRestorer } from "../../../../../src/cli/install/volumes/sidecar-restorer.js";
import { manualClock } from "../../../../harness/manual-clock.js";

function clusterOf(size: number) {
  const clients = Array.from({ length: size }, (_, i) => ({
    id: `volume-${i}`,
    clientId: `client-${i}`,
    state: "ready",
    modifyIndex: 1,
    group: i === 0 ? "placer" : "sidecar",
    isLive: true,
  }));
  const volumes = {
    named: () => Promise.resolve(clients),
    jobAllocations: jest.fn(() => Promise.resolve(clients)),
    evaluateJob: jest.fn(() => Promise.resolve()),
  };
  const clock = manualClock();
  const restorer = new SidecarRestorer({ volumes, clock });
  /** Calls the restorer every 10 s, and returns the clients of all evaluations. */
  const run = async (seconds: number): Promise<string[]> => {
    const restored = [];
    for (const untilMs = clock.ms + seconds * 1_000; clock.ms < untilMs; clock.ms += 10_000)
      restored.push(...(await restorer.restore()));
    return restored;
  };
  const change = (index: number, fields: Partial<(typeof clients)[number]>) => Object.assign(clients[index]!, fields);
  return { volumes, run, change };
}

describe("SidecarRestorer", () => {
  test("evaluates nothing at rest, and reads the allocations only once", async () => {
    const { volumes, run } = clusterOf(5);
    await run(3_600);
    expect(volumes.evaluateJob).not.toHaveBeenCalled();
    expect(volumes.jobAllocations).toHaveBeenCalledTimes(1);
  });

  test("evaluates once the volume is ready again, also if the client runs the volumes' task", async () => {
    const { run, change } = clusterOf(3);
    change(1, { state: "unavailable", group: "volumes-arm64" });
    expect(await run(300)).toEqual([]);
    change(1, { state: "ready", modifyIndex: 2 });
    expect(await run(30)).toEqual(["client-1"]);
    change(1, { group: "sidecar-arm64" });
    expect(await run(300)).toEqual([]);
  });

  test("gives up on a client after three evaluations, until it returns again", async () => {
    const { run, change } = clusterOf(3);
    for (const modifyIndex of [4, 9]) {
      change(2, { isLive: false, modifyIndex });
      expect(await run(3_600)).toHaveLength(3);
    }
  });

  test("evaluates twice a minute while 1,000 clients return", async () => {
    const { volumes, run, change } = clusterOf(1_000);
    for (let i = 0; i < 1_000; i += 1) {
      change(i, { isLive: false, modifyIndex: 2 });
      if (i % 50 === 49) await run(10);
    }
    expect(volumes.evaluateJob).toHaveBeenCalledTimes(7);
  });

  test("does not count a failed evaluation", async () => {
    const { volumes, run, change } = clusterOf(2);
    change(0, { isLive: false });
    volumes.evaluateJob.mockRejectedValueOnce(new Error("no leader"));
    await expect(run(10)).rejects.toThrow("no leader");
    expect(await run(600)).toHaveLength(3);
  });

  test("does not evaluate a job that was never submitted", async () => {
    const { volumes, run } = clusterOf(2);
    volumes.jobAllocations.mockResolvedValue([]);
    expect(await run(600)).toEqual([]);
  });
});
