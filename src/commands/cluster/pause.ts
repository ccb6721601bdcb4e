import { Flags } from "@oclif/core";
import { trimAndUnquote } from "../../base/node/setting-text.js";
import { pauseText } from "../../beacon/diagnosis/summary/pause-status.js";
import { DAY_MS } from "../../base/text/time-text.js";
import { UsageError } from "../../cli/command/failure.js";
import { consulFlags, ConsulCommand } from "../../cli/sources/consul-command.js";
import { pauseMoves } from "../../cli/placement/jobs/leader.js";
import { systemClock } from "../../runtime/clock.js";
import { parseDuration } from "../../runtime/settings/setting-values.js";

/** A shorter pause could end before the leader has confirmed it. */
const MIN_PAUSE_MS = 30_000;
const MAX_PAUSE_MS = 7 * DAY_MS;

export default class ClusterPause extends ConsulCommand {
  static override summary = "Stop IBRL from moving allocations for a while.";
  static override description =
    "During the pause, IBRL moves no allocation to a better node or off a bad node, and rebalances no job. " +
    "Ranks, eligibility and the failover of spawned workloads continue. A new pause replaces an earlier one.\n\n" +
    "The command waits until the placement leader confirms the pause. " +
    "Without a confirmation, the pause stays stored, and the command warns and exits with code 1. " +
    "If Consul has ACLs, the token needs the roles `reader` and `operator`.";
  static override examples = this.examplesWith("--for 1h");
  static override flags = {
    for: Flags.string({ summary: "How long the pause lasts, from 30s to 7d.", helpValue: "DURATION", required: true }),
    ...consulFlags,
  };

  async run() {
    const { flags } = await this.parse(ClusterPause);
    const forMs = Math.round(parseDuration(trimAndUnquote(flags.for)));
    if (!(forMs >= MIN_PAUSE_MS && forMs <= MAX_PAUSE_MS))
      throw new UsageError(
        `--for: ${JSON.stringify(flags.for)} is not a duration from 30s to 7d. Write a number and its unit, such as 20m or 1h.`,
      );
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const nowMs = systemClock.nowMs();
      const pause = await pauseMoves(consul, datacenter, nowMs + forMs, systemClock);
      if (pause.isConfirmed) {
        this.log(pauseText(pause, nowMs));
      } else {
        this.logToStderr(pauseText(pause, nowMs));
        process.exitCode = 1;
      }
      return { schemaVersion: 1, datacenter, pause };
    });
  }
}
