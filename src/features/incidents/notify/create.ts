/** Builds the notifier, which tells a webhook about incidents. */
import type { SidecarContext } from "../../../sidecar/inputs.js";
import { Notifier, type NotifierDeps } from "./notifier.js";
import { postMessage } from "./post.js";
import type { Webhook } from "./settings.js";

/** Returns undefined without a webhook. The caller runs `run` as a loop. */
export function createNotifier(
  { runtime, agents, self }: Pick<SidecarContext, "runtime" | "agents" | "self">,
  webhook: Webhook | undefined,
  onSent: NotifierDeps["onSent"],
): Notifier | undefined {
  if (webhook === undefined) return undefined;
  const { clock, random, logger } = runtime;
  return new Notifier({
    clock,
    random,
    logger,
    sender: () => self.nodeRef,
    outages: () => agents.consulHealth.outages(),
    post: (message, signal) => postMessage(webhook, message, { signal }),
    onSent,
    onResult: agents.consulHealth.health("webhook").onResult,
  });
}
