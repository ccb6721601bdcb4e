/** Says how to separate the controllers after an outage has left them in one zone. It is pure. */
import { labelText } from "../../../../beacon/diagnosis/wording.js";
import { CONTROLLER_JOB } from "../../ranks/failing-clients.js";
import { namespaceFlag } from "../group-notes.js";
import type { RankedGroup, RankedJob } from "../ranked-job.js";

/** Returns undefined for any other group, and if Nomad's spread would not choose another zone. */
export function controllersFix(job: RankedJob, group: RankedGroup, leaderId: string | undefined): string | undefined {
  const { copies, rebalancing } = group;
  const [zone = "", otherZone] = new Set(copies.map((one) => one.zone));
  if (job.jobId !== CONTROLLER_JOB || rebalancing.uneven === undefined || otherZone !== undefined) return undefined;
  const risk = `${copies.length === 2 ? "Both" : "All"} controllers run in ${labelText("zone", zone)}, and would fail with it.`;
  const waiting = leaderId === undefined ? undefined : copies.find(({ id }) => id !== leaderId);
  if (waiting === undefined)
    return `${risk} \`hypercore cluster leader\` names the one that leads. Stop another with \`nomad alloc stop\`.`;
  return (
    `${risk} Stop the waiting one with \`nomad alloc stop ${namespaceFlag(job)}${waiting.id.slice(0, 8)}\`. ` +
    "Nomad replaces it in another zone, and the leader keeps working."
  );
}
