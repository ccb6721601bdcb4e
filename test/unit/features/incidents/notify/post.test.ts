import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { inspect } from "node:util";
import { testMessage } from "../../../../../src/features/incidents/notify/messages.js";
import { postMessage } from "../../../../../src/features/incidents/notify/post.js";
import { NOTIFY_SETTINGS, readWebhook, type Webhook } from "../../../../../src/features/incidents/settings.js";
import { readSettingValues } from "../../../../../src/runtime/settings/setting-table.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const MESSAGE = testMessage({ node: "node-1" });
const directory = tempDir("notify-");
const servers: Server[] = [];

afterAll(() => {
  for (const server of servers) server.close().closeAllConnections();
});

async function listen(listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, "127.0.0.1");
  servers.push(server);
  await once(server, "listening");
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function webhookOf(env: Record<string, string>): Webhook | undefined {
  return readWebhook(readSettingValues(NOTIFY_SETTINGS, { flags: {}, env, hostname: "h", isRoot: false }), env);
}

function fileWith(content: string): string {
  const path = join(directory, "url");
  writeFileSync(path, content);
  return path;
}

const post = (url: string, timeoutMs = 5_000) =>
  postMessage(webhookOf({ IBRL_NOTIFY_URL: url }) as Webhook, MESSAGE, { timeoutMs });

describe("readWebhook", () => {
  test.each([
    ["https://discord.com/api/webhooks/1/a", "https://discord.com/api/v10/webhooks/1/a?wait=true"],
    [
      "https://discordapp.com/api/webhooks/1/a?thread_id=2",
      "https://discordapp.com/api/v10/webhooks/1/a?thread_id=2&wait=true",
    ],
    ["https://discord.com/api/v9/webhooks/1/a?wait=false", "https://discord.com/api/v9/webhooks/1/a?wait=false"],
    ["https://relay.test/api/webhooks/1/a", "https://relay.test/api/webhooks/1/a?wait=true"],
  ])("turns the Discord URL %s into %s", (IBRL_NOTIFY_URL, expected) => {
    expect(webhookOf({ IBRL_NOTIFY_URL, IBRL_NOTIFY_FORMAT: "discord" })?.url().href).toBe(expected);
    expect(webhookOf({ IBRL_NOTIFY_URL })?.url().href).toBe(IBRL_NOTIFY_URL);
  });

  test.each([
    "socks5://p.test",
    "https://p.test",
    '"http://p.test"',
    "http://u:s3cret#@p.test",
    "http://u:1#s3cret@p.test",
  ])("says that the proxy %s cannot be used", (HTTPS_PROXY) => {
    const env = { IBRL_NOTIFY_URL: "https://a.test", HTTPS_PROXY };
    expect(webhookOf(env)).toMatchObject({
      proxy: undefined,
      proxyProblem: expect.stringMatching(/^HTTPS_PROXY(?!.*s3cret)/),
    });
    expect(webhookOf({ ...env, NO_PROXY: "a.test" })?.proxyProblem).toBeUndefined();
  });

  test("prefers the file to the variable unless it is empty, and does not show the URL", () => {
    const read = (content: string) =>
      webhookOf({ IBRL_NOTIFY_URL: "https://a.test/s3cret", IBRL_NOTIFY_URL_FILE: fileWith(content) });
    expect(read("# The team's channel\nhttps://b.test/s3cret\r\n")?.url().href).toBe("https://b.test/s3cret");
    expect(read("\n")?.url().href).toBe("https://a.test/s3cret");
    expect(inspect(read(""), { depth: 9 })).not.toContain("s3cret");
    expect(webhookOf({ IBRL_NOTIFY_URL_FILE: fileWith("") })).toBeUndefined();
  });

  test.each([
    "a.test/s3cret",
    "ftp://a.test/s3cret",
    "https://a.test/s3cret\nhttps://b",
    "https://u:s3cret%@a.test",
    "https://a.test/s3cret\u200b",
    'https://a.test/s3cret",',
    "https://a.test/?s3cret\\n",
  ])("refuses %j without quoting it", (url) => {
    for (const env of [{ IBRL_NOTIFY_URL: url }, { IBRL_NOTIFY_URL_FILE: fileWith(url) }])
      expect(() => webhookOf(env)).toThrow(/^IBRL_NOTIFY_URL(?!.*s3cret).*one valid URL/s);
  });

  test.each(["https://a.test/s3cret", "https://a.test/s3cret?KEY=1;", ' "https://a.test/s3cret"'])(
    "refuses the URL %j in place of the file without quoting it",
    (url) => expect(() => webhookOf({ IBRL_NOTIFY_URL_FILE: url })).toThrow(/^(?!.*s3cret).*is a URL/s),
  );
});

describe("postMessage", () => {
  test("posts JSON with the URL's path and credentials, and accepts status 204", async () => {
    let seen: unknown;
    const address = await listen((request, response) => {
      const { method, url, headers } = request;
      void text(request).then((body) => {
        seen = [method, url, headers["content-type"], headers.authorization, JSON.parse(body)];
        response.writeHead(204).end();
      });
    });
    await post(`http://u:p@${address}/hooks/s3cret?a=1`);
    expect(seen).toEqual(["POST", "/hooks/s3cret?a=1", "application/json", "Basic dTpw", MESSAGE]);
  });

  test("sends the request to the proxy of HTTP_PROXY", async () => {
    let seen: unknown;
    const proxy = await listen(({ url, headers }, response) => void ((seen = [url, headers.host]), response.end()));
    await postMessage(webhookOf({ IBRL_NOTIFY_URL: "http://chat.test/x", HTTP_PROXY: proxy }) as Webhook, MESSAGE);
    expect(seen).toEqual(["http://chat.test/x", "chat.test"]);
  });

  test.each([
    [302, false],
    [404, false],
    [429, true],
    [503, true],
  ])("reports status %i without the response, which quotes the URL", async (status, transient) => {
    const address = await listen(({ url }, response) => void response.writeHead(status, { location: url }).end(url));
    const error = await post(`http://${address}/s3cret`).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: "rejected", transient, message: expect.stringContaining(`status ${status}`) });
    expect(inspect(error)).not.toContain("s3cret");
  });

  test.each([
    ["slack", { ...MESSAGE, text: "line\n".repeat(500) }],
    ["text", { text: "line\n".repeat(500) }],
    [
      "discord",
      { content: expect.stringMatching(/^(?=.{1990,2000}$)(line\n)+And more/s), allowed_mentions: { parse: [] } },
    ],
  ])("posts only the fields of the format %s", async (IBRL_NOTIFY_FORMAT, expected) => {
    let seen = "";
    const address = await listen((request, response) => void text(request).then((body) => response.end((seen = body))));
    await postMessage(webhookOf({ IBRL_NOTIFY_URL: `http://${address}`, IBRL_NOTIFY_FORMAT })!, {
      ...MESSAGE,
      text: "line\n".repeat(500),
    });
    expect(JSON.parse(seen)).toEqual(expected);
  });

  test.each([
    [400, "message body was rejected"],
    [413, "too large"],
    [404, "Check the URL"],
  ])("explains status %i", async (status, advice) => {
    await expect(
      post(`http://${await listen((_, response) => void response.writeHead(status).end())}`),
    ).rejects.toThrow(advice);
  });

  test("posts an Adaptive Card with plain text to Teams", async () => {
    let seen = "";
    const address = await listen((request, response) => void text(request).then((body) => response.end((seen = body))));
    const webhook = webhookOf({ IBRL_NOTIFY_URL: `http://${address}`, IBRL_NOTIFY_FORMAT: "teams" })!;
    await postMessage(webhook, { ...MESSAGE, text: "`db_1_a` loses packets.\nCheck its cable." });
    const body = ["db_1_a loses packets.", "Check its cable."].map((line) => ({
      inlines: [{ type: "TextRun", text: line }],
    }));
    expect(JSON.parse(seen)).toMatchObject({
      type: "message",
      attachments: [
        { contentType: "application/vnd.microsoft.card.adaptive", content: { type: "AdaptiveCard", body } },
      ],
    });
  });

  test("reads Retry-After", async () => {
    const address = await listen((_, response) => void response.writeHead(429, { "retry-after": "7" }).end());
    await expect(post(`http://${address}`)).rejects.toMatchObject({ response: { retryAfterMs: 7_000 } });
  });

  test.each([403, 407])("names a proxy's status %i", async (status) => {
    const HTTPS_PROXY = await listen(() => {});
    servers.at(-1)?.on("connect", (_, socket) => socket.end(`HTTP/1.1 ${status} No\r\n\r\n`));
    await expect(
      postMessage(webhookOf({ IBRL_NOTIFY_URL: "https://chat.test", HTTPS_PROXY })!, MESSAGE),
    ).rejects.toThrow(`The proxy responded with status ${status}.`);
  });

  test("times out if the receiver never responds", async () => {
    await expect(post(`http://${await listen(() => {})}/`, 50)).rejects.toMatchObject({ code: "timeout" });
  });

  test("reports a failed connection without the address", async () => {
    const address = await listen(() => {});
    const error = await post(`https://${address}/s3cret`).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: "unreachable", message: expect.stringContaining("does not use TLS") });
    expect(inspect(error)).not.toMatch(/s3cret|127\.0/);
  });
});
