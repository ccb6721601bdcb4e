import { Args, Flags } from "@oclif/core";
import { requireMatch } from "../../policy/explain/no-match.js";
import type { Route } from "../../policy/route.js";
import { systemClock } from "../../runtime/clock.js";
import { runUntilInterrupted, watch } from "../../cli/command/daemon.js";
import { CommandError } from "../../cli/command/command-error.js";
import { describeFailure } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { parseIntervalMs, sourceFlags, watchFlags } from "../../cli/command/flags/flags.js";
import { openInstanceSource } from "../../cli/placement/decisions/instances.js";
import { clusterPolicyFlag, policyFlag, withLiveDecisionSource } from "../../cli/placement/decisions/live-decision.js";
import { safeJson } from "../../cli/terminal/printable.js";
import { printNote, printWarning } from "../../cli/terminal/wrap.js";
import { RouteReader } from "../../cli/placement/decisions/route-reader.js";
import { routeDocument, routeLine } from "../../cli/placement/decisions/ranking.js";

export default class ClusterRoute extends PlainCommand {
  static override summary = "Print the addresses of a Consul service, best node first.";
  static override description =
    "The command prints one line with the HOST:PORT of each live instance. " +
    "It omits instances on nodes that the policy excludes. " +
    "It also omits instances on nodes that were bad within the last 2 minutes, unless no other instance remains. " +
    "Instances on nodes that are short of CPU come last. " +
    "While a policy's target is missing, an unknown link excludes no instance, unless the policy sets unknown.link to reject.\n\n" +
    "With --watch, it prints a new line whenever the order changes, and with --json also when asGoodAsFirst changes. " +
    "That line is empty if no instance remains. " +
    "If the sidecar stops, the nodes' last values rank the current instances.\n\n" +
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
      return await withLiveDecisionSource(flags.policy, flags, async (cluster) => {
        const reader = new RouteReader({ cluster, instances: live, clock: systemClock, warn: printWarning });
        if (flags.watch)
          return this.#watch(service, refreshIntervalMs, (signal) => reader.read(signal), live.waitForChange);
        const found = await reader.read();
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
      const document = this.jsonEnabled() ? routeDocument(service, found) : undefined;
      // Scores change with each measurement, so only what a proxy acts on counts as a change.
      const state = JSON.stringify([line, document?.instances.map(({ asGoodAsFirst }) => asGoodAsFirst)]);
      if (state !== last) process.stdout.write(`${document === undefined ? line : safeJson(document)}\n`);
      last = state;
    };
    const failed = (error: unknown): unknown =>
      printNote(`warning: the read failed, trying again: ${describeFailure(error, this.ctor).message}`);
    await runUntilInterrupted((signal) => watch({ intervalMs, read, wait, show, failed }, signal));
  }
}
