/** The commands that call a sidecar's workload API, such as spawn, stop and logs, extend this class. */
import { Args, Flags, type Interfaces } from "@oclif/core";
import type { WorkloadClient } from "../../../features/pinned-workloads/api/workload-client.js";
import { parseDuration } from "../../../runtime/settings/setting-values.js";
import { sidecarAndTokensFromFlags, sidecarFlags } from "../../command/flags/sidecar-flags.js";
import { UsageError } from "../../command/failure.js";
import { PlainCommand } from "../../command/plain-command.js";

const workloadApiFlags = {
  ...sidecarFlags,
  timeout: Flags.custom<number>({
    summary: "Timeout for the sidecar's response, such as 90s or 5m. A number without a unit means seconds.",
    helpGroup: "SIDECAR",
    parse: async (text) => {
      const seconds = Math.ceil(parseDuration(text, "s") / 1_000);
      if (seconds >= 1 && seconds <= 3_600) return seconds;
      throw new UsageError(`${JSON.stringify(text)} is not a duration from 1s to 1h.`);
    },
  })({ default: 60 }),
};

/** A command that acts on one workload takes its ID as an argument, or as a hidden flag. */
export const workloadIdArgument = {
  args: {
    id: Args.string({
      description: "Workload ID or name, or at least 8 characters of an allocation ID.",
      required: true,
    }),
  },
  flags: { id: Flags.string({ hidden: true }) },
};

export abstract class WorkloadCommand extends PlainCommand {
  static override baseFlags = workloadApiFlags;

  protected async withWorkloadClient<T>(
    flags: Interfaces.InferredFlags<typeof workloadApiFlags>,
    act: (client: WorkloadClient, timeoutMs: number) => Promise<T>,
  ): Promise<T> {
    const { address, ...options } = sidecarAndTokensFromFlags(flags);
    const { WorkloadClient } = await import("../../../features/pinned-workloads/api/workload-client.js");
    const client = new WorkloadClient(address, { quiet: true, ...options });
    try {
      return await act(client, flags.timeout * 1_000);
    } finally {
      client.close();
    }
  }
}
