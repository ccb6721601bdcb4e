/**
 * Nomad marks a client's volumes as unavailable if the client registers while it is down, and a heartbeat does not undo
 * that. A frozen client with a pending registration sends both at once when it wakes, so about half of the attempts succeed.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { OperatedLab } from "../harness/operated-lab.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 900_000;
const FROZEN = [2, 3];
const MAX_ATTEMPTS = 8;

class LabWithoutControllers extends OperatedLab {
  protected override async deploy(): Promise<void> {
    await this.install(`${CERTIFICATE_FLAGS} --notify-url-file url --no-placement`);
  }
}

const { step } = scenario(whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl"), TIMEOUT_MS);
let lab: OperatedLab;

beforeAll(async () => {
  lab = new LabWithoutControllers(await newerNomad());
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const idOf = (index: number) => lab.env[`ID${index + 1}`] ?? "";
const clientOf = (index: number) =>
  lab.readNomad<{ Status: string; Meta: Record<string, string> }>(`/v1/node/${idOf(index)}`);

const expectStatusOfFrozen = (status: string) =>
  eventually(async () => {
    for (const index of FROZEN) expect((await clientOf(index)).Status).toBe(status);
  }, WAIT);

/** Returns the names of the ready clients whose volumes have stayed unavailable. */
async function strandClients(): Promise<string[]> {
  for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
    for (const index of FROZEN) {
      await lab.run(`nomad node meta apply -node-id ${idOf(index)} -unset absent`);
      lab.node(index).nomad?.pause();
    }
    await expectStatusOfFrozen("down");
    for (const index of FROZEN) lab.node(index).nomad?.resume();
    await expectStatusOfFrozen("ready");
    await sleep(3_000);
    const volumes = await lab.readNomad<{ NodeID: string; State: string }[]>("/v1/volumes?type=host");
    const stranded = FROZEN.filter((index) =>
      volumes.some(({ NodeID, State }) => NodeID === idOf(index) && State === "unavailable"),
    );
    if (stranded.length > 0) return stranded.map((index) => lab.node(index).name);
    await lab.keysWith("exec", 3);
  }
  throw new Error("Nomad has made the volumes ready each time");
}

async function expectAllSidecars(keys: string[]): Promise<void> {
  await eventually(async () => expect(await lab.running()).toHaveLength(3), WAIT);
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  await eventually(async () => expect(await lab.statusLine()).not.toContain("heartbeats"), WAIT);
}

let keys: string[];

step("without controllers, the status line and a message name the client, and their command repairs it", async () => {
  keys = await lab.keysWith("exec", 3);
  const names = (await strandClients()).join(" and ");
  const words = `no sidecar since missing heartbeats: ${names}\\..*hypercore install`;
  await lab.expectStatus(new RegExp(`^degraded: .*${words}`));
  await lab.expectMessage(new RegExp(`^firing sidecar-lost: .*${words}`));
  expect(await lab.install()).not.toContain("nomad volume delete");
  await expectAllSidecars(keys);
});

step("the controllers bring the sidecar back by themselves, and leave no key in the client's metadata", async () => {
  // The write of a rank would repair the client too.
  await lab.install("--placement --set nomad-policies=");
  const metadata = () => Promise.all(FROZEN.map(async (index) => (await clientOf(index)).Meta));
  const before = await metadata();
  await strandClients();
  await expectAllSidecars(keys);
  expect(await metadata()).toEqual(before);
  const logs = await Promise.all(
    (await lab.running("controller")).map(({ ID }) => lab.run(`nomad alloc logs -stderr ${ID}`)),
  );
  expect(logs.join()).toContain("asked a Nomad client to register again");
});
