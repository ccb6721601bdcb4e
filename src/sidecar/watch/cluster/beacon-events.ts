/** Receives the beacons that sidecars send as Consul user events, and passes them to the intake. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { EVENT_NAME } from "../../../beacon/records/consul-documents.js";
import type { Backoff } from "../../../runtime/limits/backoff.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Loop } from "../../../runtime/loops.js";
import type { Metrics } from "../../../runtime/telemetry/metrics.js";
import type { ConsulHealth } from "../../self/consul-health.js";
import type { Self } from "../../self/self.js";
import { ownAndNewestEvents, eventFeed } from "./event-feed.js";
import type { RecordIntake } from "../records/record-intake.js";
import type { WatcherLoop } from "./watcher-loop.js";

const READ_INTERVAL_WHILE_WATCHING_MS = 1_000;
/**
 * While the whole cluster is not watched, events serve only to detect wrong clocks and duplicate keys. They are then
 * read at this longer interval, because each read fetches the whole event buffer of 100 kB.
 */
const READ_INTERVAL_WHILE_IDLE_MS = 15_000;

export interface BeaconEventsDeps {
  consul: Pick<ConsulApi, "events">;
  consulHealth: Pick<ConsulHealth, "reportRead">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  backoff: Backoff;
  metrics: Pick<Metrics, "eventsReceived" | "eventGaps">;
  self: Pick<Self, "key" | "nodeRef">;
  intake: Pick<RecordIntake, "accept">;
  watcherLoop: Pick<WatcherLoop, "isWatching" | "resync">;
}

export function beaconEventLoop(deps: BeaconEventsDeps): Loop {
  const { consul, consulHealth, clock, backoff, metrics, self, intake, watcherLoop } = deps;
  return eventFeed(
    {
      consul,
      clock,
      backoff,
      choose: (events) => {
        metrics.eventsReceived.inc(events.length);
        return watcherLoop.isWatching ? events : ownAndNewestEvents(events, self.key);
      },
      onEvent: ({ payload }) => {
        consulHealth.reportRead("events", undefined);
        // An event has no owning node to check against, because any member of the gossip pool can send one.
        if (self.nodeRef !== undefined)
          intake.accept(payload, { carrier: "event", datacenter: self.nodeRef.datacenter });
      },
      onGap: () => {
        metrics.eventGaps.inc();
        watcherLoop.resync();
      },
      onError: (error) => consulHealth.reportRead("events", error),
      intervalMs: () => (watcherLoop.isWatching ? READ_INTERVAL_WHILE_WATCHING_MS : READ_INTERVAL_WHILE_IDLE_MS),
    },
    EVENT_NAME,
  );
}
