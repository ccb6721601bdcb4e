/** Declares and reads the settings of incidents and notifications. The URL is a secret, so no error quotes it. */
import { readTextFile } from "../../base/node/read-file.js";
import { trimAndUnquote } from "../../base/node/setting-text.js";
import { type Proxy, proxyFromEnv } from "../../agents/proxy.js";
import { settingGroup, type SettingValues } from "../../runtime/settings/setting-table.js";
import { type SettingSources, SettingsError } from "../../runtime/settings/setting-values.js";

const incidentSetting = settingGroup("Incidents");

export const NOTIFY_FORMATS = ["full", "slack", "text", "discord", "teams"] as const;

export const NOTIFY_SETTINGS = [
  incidentSetting(
    "notify-url",
    "text",
    "Webhook URL, such as a Slack or Mattermost one. It gets a POST when an incident reaches the level `bad` and when the incident ends.",
    { secret: true },
  ),
  incidentSetting(
    "notify-url-file",
    // The check of a `path` would quote a URL that is given by mistake.
    "text",
    "File with the webhook URL for notifications. Unless the file is empty, it overrides IBRL_NOTIFY_URL.",
  ),
  incidentSetting(
    "notify-format",
    "choice",
    "Format of notifications: `full` or `slack` for Slack, Mattermost and your own programs, `text` for Google Chat, `discord` for Discord, `teams` for Teams.",
    { default: "full", choices: NOTIFY_FORMATS },
  ),
] as const;

export const INCIDENT_SETTINGS = [
  incidentSetting(
    "incidents",
    "boolean",
    "Take part in recording incidents. One sidecar at a time reads the whole cluster, stores its incidents in " +
      "Consul KV for 30 days, and sends the notifications.",
    { default: "true" },
  ),
  ...NOTIFY_SETTINGS,
] as const;

export interface Webhook {
  /** Unlike a field, a function keeps the URL out of a log line that prints the settings. */
  url: () => URL;
  format: (typeof NOTIFY_FORMATS)[number];
  proxy: Proxy | undefined;
  /** Why the proxy of the environment is not used. */
  proxyProblem?: string | undefined;
}

/** The systemd unit always names this file, which is empty on a host without a webhook. */
const WEBHOOK_FILE_OF_UNIT = "/run/hypercore-ibrl/notify-url";

/** Throws SettingsError. */
export function incidentSettings(
  values: SettingValues<(typeof INCIDENT_SETTINGS)[number]["name"]>,
  env: SettingSources["env"],
) {
  const webhook = readWebhook(values, env);
  const path = values.text("notify-url-file");
  const isFileEmpty = webhook === undefined && path !== "" && path !== WEBHOOK_FILE_OF_UNIT;
  return { incidents: values.isOn("incidents"), webhook, ...(isFileEmpty && { emptyWebhookFile: path }) };
}

/** This matches what is pasted along with a URL. Quotes and backslashes within a query can be a template of ntfy. */
const PASTED_CHARACTERS = /\p{C}|^[^?]*["\\]|(["'],|\\n)$/u;

/** Returns undefined if no URL is set. Throws SettingsError. */
export function readWebhook(
  values: SettingValues<(typeof NOTIFY_SETTINGS)[number]["name"]>,
  env: SettingSources["env"],
): Webhook | undefined {
  const path = values.text("notify-url-file");
  const fileSource = values.get("notify-url-file").where;
  if (/https?:\//i.test(path))
    throw new SettingsError(fileSource, "is a URL, not a file. Write the URL to a file, or set IBRL_NOTIFY_URL");
  const inFile =
    path === ""
      ? ""
      : readTextFile(path, fileSource)
          .replace(/^[ \t]*#.*/gm, "")
          .trim();
  const text = trimAndUnquote(inFile || values.text("notify-url"));
  if (text === "") return undefined;
  if (
    !/^https?:\/\/\S+$/i.test(text) ||
    PASTED_CHARACTERS.test(text) ||
    !URL.canParse(text) ||
    !isDecodable(new URL(text))
  )
    throw new SettingsError(
      inFile === "" ? values.get("notify-url").where : fileSource,
      `${inFile === "" ? "is not" : `${path} does not contain`} one valid URL that begins with https:// or http://`,
    );
  const format = values.text("notify-format") as Webhook["format"];
  const url = format === "discord" ? discordUrl(text) : new URL(text);
  const secure = url.protocol === "https:";
  const host = url.hostname.replace(/^\[(.*)\]$/, "$1");
  let proxyProblem: string | undefined;
  const port = Number(url.port || (secure ? 443 : 80));
  const proxy = proxyFromEnv(env, { secure, host, port }, (problem) => (proxyProblem = problem));
  return { url: () => url, format, proxy, proxyProblem };
}

/**
 * The URL that Discord hands out selects its API v6, whose Retry-After has milliseconds. Without `wait`, Discord also
 * reports success for a message that it has not saved.
 */
function discordUrl(text: string): URL {
  const url = new URL(text);
  if (/(^|\.)discord(app)?\.com$/.test(url.hostname))
    url.pathname = url.pathname.replace(/^\/api\/webhooks\//, "/api/v10/webhooks/");
  if (!url.searchParams.has("wait")) url.search += `${url.search === "" ? "" : "&"}wait=true`;
  return url;
}

/** Node.js throws at each request if the user or password has a bare `%`. */
function isDecodable({ username, password }: URL): boolean {
  try {
    decodeURIComponent(`${username}:${password}`);
    return true;
  } catch {
    return false;
  }
}
