import { hostname } from "node:os";
import { Flags } from "@oclif/core";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { isWorkstation } from "../../cli/command/other-host.js";
import { SIDECAR_TASK_HELP, taskAdvice } from "../../cli/command/task-advice.js";
import { testMessage } from "../../features/incidents/notify/messages.js";
import { NOTIFY_FORMATS, NOTIFY_SETTINGS, readWebhook } from "../../features/incidents/settings.js";
import { readSettingValues } from "../../runtime/settings/setting-table.js";
import { readConfigFile } from "../../runtime/settings/setting-values.js";

export default class NotifyTest extends PlainCommand {
  static override summary = "Send a test message to the webhook for notifications.";
  static override description =
    "A test from a node also checks that node's firewall. " +
    "To test a URL from this computer, give --notify-url-file. " +
    "The command also finds the URL in IBRL_NOTIFY_URL or in the settings file, and never prints the URL." +
    SIDECAR_TASK_HELP;
  static override examples = [
    "<%= config.bin %> notify test",
    "$ sudo <%= config.bin %> notify test --notify-url-file /etc/hypercore-ibrl/notify-url",
  ];
  static override flags = {
    // The flag has no `helpValue` of FILE, because the check of such a flag would quote a URL that is given by mistake.
    "notify-url-file": Flags.string({ summary: "File with the URL. [env: IBRL_NOTIFY_URL_FILE]", helpValue: "PATH" }),
    "notify-format": Flags.string({
      summary: "Body of the message. [env: IBRL_NOTIFY_FORMAT]",
      options: NOTIFY_FORMATS,
    }),
    config: Flags.string({ summary: "The sidecar's JSON file with settings.", env: "IBRL_CONFIG", helpValue: "FILE" }),
  };

  async run() {
    const { flags } = await this.parse(NotifyTest);
    const { env } = process;
    const { config: path } = flags;
    const all = path === undefined ? {} : readConfigFile(path, "--config");
    const content = Object.fromEntries(NOTIFY_SETTINGS.flatMap(({ name }) => (name in all ? [[name, all[name]]] : [])));
    const values = readSettingValues(NOTIFY_SETTINGS, {
      flags: { "notify-url-file": flags["notify-url-file"], "notify-format": flags["notify-format"] },
      env,
      file: { path: path ?? "", content },
      hostname: hostname(),
      isRoot: false,
    });
    const webhook = readWebhook(values, env);
    if (webhook === undefined && isWorkstation())
      throw new UsageError(
        `Only the sidecars know the cluster's webhook.\n${taskAdvice("notify test")}\nTo test a URL from this computer, add --notify-url-file.`,
      );
    if (webhook === undefined)
      throw new UsageError("No webhook is set. Set IBRL_NOTIFY_URL, or name a file with the URL in --notify-url-file.");
    if (webhook.proxyProblem !== undefined) throw new UsageError(webhook.proxyProblem);
    const { postMessage, WebhookError } = await import("../../features/incidents/notify/post.js");
    const message = testMessage({ node: hostname() });
    await postMessage(webhook, message).catch((error: unknown) => {
      throw error instanceof WebhookError ? new CommandError(error.code, error.message) : error;
    });
    return this.show({ schemaVersion: 1, sent: message }, () => "The webhook has accepted the test message.");
  }
}
