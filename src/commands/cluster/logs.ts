import { Flags } from "@oclif/core";
import type { LogsRequest } from "../../features/pinned-workloads/api/workload-client.js";
import { ResumableLogPrinter, LogWriter } from "../../cli/terminal/printable.js";
import { runUntilInterrupted } from "../../cli/command/daemon.js";
import { WorkloadCommand, workloadIdArgument } from "../../cli/placement/spawn/workload-command.js";
import { CONTROLLER_TASK_HELP } from "../../cli/command/task-advice.js";

export default class ClusterLogs extends WorkloadCommand {
  static override summary = "Print the output of a spawned workload.";
  static override description =
    "The command prints the workload's stdout to stdout and its stderr to stderr, at most the last 256 KiB of each. " +
    "In a terminal, control characters are shown as escape sequences." +
    CONTROLLER_TASK_HELP;
  static override examples = this.examplesWith("ibrl-1f2e3d4c5b6a79880011 -f", "3f2a9c11 --stream stderr");
  static override args = workloadIdArgument.args;
  static override flags = {
    ...workloadIdArgument.flags,
    follow: Flags.boolean({
      char: "f",
      summary: "Keep printing new output until the workload ends or you press Ctrl-C.",
    }),
    task: Flags.string({
      summary: "Nomad task to print, if the workload has several. Default: the first task.",
      helpValue: "NAME",
    }),
    stream: Flags.option({ summary: "Print only this stream.", options: ["stdout", "stderr"] as const })(),
  };

  async run() {
    const { args, flags } = await this.parse(ClusterLogs);
    const request: LogsRequest = { id: args.id, task: flags.task ?? "", stream: flags.stream ?? "" };
    if (flags.follow) {
      await runUntilInterrupted((signal) =>
        this.withWorkloadClient(flags, (client) =>
          new ResumableLogPrinter().print(client.follow(request, signal), signal),
        ),
      );
      return undefined;
    }
    const { stdout, stderr } = await this.withWorkloadClient(flags, (client, timeoutMs) =>
      client.logs(request, timeoutMs),
    );
    if (!this.jsonEnabled()) {
      new LogWriter(process.stdout).write(Buffer.from(stdout ?? ""));
      new LogWriter(process.stderr).write(Buffer.from(stderr ?? ""));
    }
    return { schemaVersion: 1, id: args.id, stdout: stdout ?? "", stderr: stderr ?? "" };
  }
}
