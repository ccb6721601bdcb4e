/**
 * Reads the signs that a marked allocation's group needs it back. The stop guard's reading takes two calls for each node of
 * the group, which is too many to repeat twice a second. These calls are as few for a large group as for a pair.
 */
import type { ConsulApi } from "../../../../agents/consul/api.js";
import type { JobName } from "../../../../agents/nomad/job-name.js";
import type { NomadSteering } from "../../../../agents/nomad/steering/calls.js";
import type { Clock } from "../../../../runtime/clock.js";
import type { StayReason } from "../stay-reason.js";
import type { MarkPlan } from "../stop-guard.js";

export interface GroupSignalsDeps {
  consul: Pick<ConsulApi, "serviceInstances">;
  nomad: Pick<NomadSteering, "allocations" | "deployingGroups" | "drainingClients">;
  clock: Pick<Clock, "monoMs">;
}

/** The marks of all jobs share one list of the drains within this time. */
const DRAINS_TTL_MS = 250;

/** Calls reject with ConsulError or NomadError. */
export class GroupSignals {
  #drains: { clientIds: Promise<string[]>; atMs: number } | undefined;

  constructor(private readonly deps: GroupSignalsDeps) {}

  /** Returns a text that changes with the job's allocations, its deployment, and the checks of the group's services. */
  async fingerprint(job: JobName, { services }: MarkPlan, signal: AbortSignal): Promise<string> {
    const { consul, nomad } = this.deps;
    const checksOf = async (service: string) =>
      (await consul.serviceInstances(service, { signal })).value.map(({ serviceId, checks }) => [serviceId, checks]);
    const parts = [nomad.allocations(job, { signal }), nomad.deployingGroups(job, { signal })];
    return JSON.stringify(await Promise.all([...parts, ...services.map(checksOf)]));
  }

  /** The allocations show a drain only about a second after it has begun, when Nomad is about to stop them. */
  async reasonInDrain({ members }: MarkPlan, signal: AbortSignal): Promise<StayReason | undefined> {
    const { nomad, clock } = this.deps;
    if (this.#drains === undefined || clock.monoMs() - this.#drains.atMs >= DRAINS_TTL_MS)
      this.#drains = { clientIds: nomad.drainingClients({ signal }), atMs: clock.monoMs() };
    const draining = await this.#drains.clientIds;
    const member = members.find(({ clientId }) => draining.includes(clientId));
    return member && { code: "draining", node: member.clientName };
  }
}
