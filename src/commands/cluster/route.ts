import { Args, Flags } from "@oclif/core";
import { requireMatch } from "../../policy/explain/no-match.js";
import { type Route, route } from "../../policy/route.js";
import { runUntilInterrupted, watch } from "../../cli/command/daemon.js";
import { CommandError } from "../../cli/command/command-error.js";
import { describeFailure } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { parseIntervalMs, sourceFlags, watchFlags } from "../../cli/command/flags/flags.js";
import { openInstanceSource } from "../../cli/placement/decisions/instances.js";
import { clusterPolicyFlag, policyFlag, withLiveDecisionSource } from "../../cli/placement/decisions/live-decision.js";
import { safeJson } from "../../cli/terminal/printable.js";
import { printNote } from "../../cli/terminal/wrap.js";
import { routeDocument, routeLine } from "../../cli/placement/decisions/ranking.js";

export default class ClusterRoute extends PlainCommand {
  static override summary = "Print the addresses of a Consul service, best node first.";
  static override description =
    "The command prints one line with the HOST:PORT of each live instance. " +
    "It omits instances on nodes that the policy excludes. " +
    "It also omits instances on nodes that were bad within the last 2 minutes, unless no other instance remains. " +
    "With --watch, it prints a new line whenever the order changes. " +
    "That line is empty if no instance remains.\n\n" +
    "The instances are always read from Consul, using CONSUL_HTTP_ADDR and the other CONSUL_* variables. " +
    "The Consul token needs service:read for SERVICE.";
  static override examples = this.examplesWith(
    "web",
    "web --policy low-latency",
    "web --policy policy.json --watch --interval 2s --json",
  );
  static override args = {
    service: Args.string({ description: "Consul service name.", required: true }),
  };
  static override flags = {
    ...sourceFlags,
    policy: Flags.string({
      ...policyFlag,
      summary: `${policyFlag.summary} Default: the cluster policy, or equal weights if there is none.`,
    }),
    "cluster-policy": clusterPolicyFlag,
    ...watchFlags,
  };

  async run(): Promise<object | undefined> {
    const {
      args: { service },
      flags,
    } = await this.parse(ClusterRoute);
    const refreshIntervalMs = parseIntervalMs(flags.interval);
    const live = await openInstanceSource(service, flags.datacenter);
    try {
      return await withLiveDecisionSource(flags.policy, flags, async ({ policies, read }) => {
        const current = async (signal?: AbortSignal): Promise<Route> => {
          const [{ nodes, services }, instances] = await Promise.all([read(signal), live.read(signal)]);
          return route(instances, { nodes, policies, services, nowMs: Date.now() });
        };
        if (flags.watch) return this.#watch(service, refreshIntervalMs, current, live.waitForChange);
        const found = await current();
        if (found.decision.table.size === 0)
          throw new CommandError("no-instance", `service ${JSON.stringify(service)} has no live instance`);
        requireMatch(found.decision);
        this.logUnwrapped(routeLine(found));
        return routeDocument(service, found);
      });
    } finally {
      live.close();
    }
  }

  async #watch(
    service: string,
    intervalMs: number,
    read: (signal: AbortSignal) => Promise<Route>,
    wait: (ms: number, signal: AbortSignal) => Promise<void>,
  ): Promise<undefined> {
    let last: string | undefined;
    const show = (found: Route): undefined => {
      const line = routeLine(found);
      if (line !== last)
        process.stdout.write(`${this.jsonEnabled() ? safeJson(routeDocument(service, found)) : line}\n`);
      last = line;
    };
    const failed = (error: unknown): unknown =>
      printNote(`warning: the read failed, trying again: ${describeFailure(error, this.ctor).message}`);
    await runUntilInterrupted((signal) => watch({ intervalMs, read, wait, show, failed }, signal));
  }
}
