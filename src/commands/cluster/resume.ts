import { consulFlags, ConsulCommand } from "../../cli/sources/consul-command.js";
import { resumeMoves } from "../../cli/placement/jobs/leader.js";

export default class ClusterResume extends ConsulCommand {
  static override summary = "End a pause, so that IBRL moves allocations again.";
  static override description =
    "Moves that are due can begin within seconds. " +
    "If Consul has ACLs, the token needs the roles `reader` and `operator`.";
  static override examples = this.examplesWith("");
  static override flags = consulFlags;

  async run() {
    const { flags } = await this.parse(ClusterResume);
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const wasPaused = await resumeMoves(consul, datacenter, Date.now());
      this.log(wasPaused ? "The pause has ended. IBRL moves allocations again." : "Moves were not paused.");
      return { schemaVersion: 1, datacenter, wasPaused };
    });
  }
}
