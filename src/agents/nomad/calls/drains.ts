/** Implements the read of the clients' drains. */
import * as json from "../../../base/json/json-fields.js";
import { NODE_LIST } from "../call.js";
import type { NomadSender } from "./sender.js";

const rfc3339Ms = json.mapped(json.text, (text) => json.time.read(Date.parse(text)));
const lastDrain = json.object({ Status: json.text, StartedAt: rfc3339Ms, UpdatedAt: rfc3339Ms });
const clients = json.arrayOrEmpty(json.object({ ID: json.text, LastDrain: json.lenient(lastDrain) }));

export function drainCalls({ fixedCall }: NomadSender) {
  return {
    /** Lists the ineligible clients whose last drain is running or complete. The times are those of Nomad's servers. */
    drainedClients: fixedCall({ ...NODE_LIST, query: { filter: 'SchedulingEligibility == "ineligible"' } }, (value) =>
      clients.read(value).flatMap(({ ID: clientId, LastDrain: drain }) => {
        if (drain === undefined || drain.Status === "canceled") return [];
        const endedAtMs = drain.Status === "complete" ? drain.UpdatedAt : undefined;
        return { clientId, startedAtMs: drain.StartedAt, endedAtMs };
      }),
    ),
  };
}
