import { Flags } from "@oclif/core";
import { ConsulCommand } from "../../cli/sources/consul-command.js";
import { readLeaderStatus } from "../../cli/placement/jobs/leader.js";
import { leaderText } from "../../cli/placement/jobs/leader-view.js";

export default class ClusterLeader extends ConsulCommand {
  static override summary = "Show which controller is the placement leader.";
  static override description =
    "The placement leader ranks the clients and moves allocations. The command also shows a pause. " +
    "If there is no leader, the command prints the known reason, and exits with code 1.";
  static override examples = this.examplesWith("");
  static override flags = {
    datacenter: Flags.string({
      summary: "Datacenter to read. Default: the Consul agent's datacenter.",
      helpValue: "NAME",
    }),
  };

  async run() {
    const { flags } = await this.parse(ClusterLeader);
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const nowMs = Date.now();
      const status = await readLeaderStatus(consul, datacenter, nowMs);
      if (status.leader === null) process.exitCode = 1;
      this.log(leaderText(status, nowMs));
      return { schemaVersion: 1, datacenter, ...status };
    });
  }
}
