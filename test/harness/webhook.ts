/** Runs a receiver of IBRL's webhook in a network namespace, and reads what it has been sent. */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Message } from "../../src/features/incidents/notify/messages.js";
import type { Namespace } from "./netns.js";

/** The test's process cannot listen in another namespace, so it exchanges files with this program. */
const RECEIVER = `
const { appendFileSync, existsSync, readFileSync } = require("node:fs");
const [, messages, broken, refused] = process.argv;
require("node:http").createServer(async (request, response) => {
  const message = await require("node:stream/consumers").json(request);
  const isRefused = existsSync(refused) && JSON.stringify(message).includes(readFileSync(refused, "utf8"));
  const isAccepted = !existsSync(broken) && !isRefused;
  appendFileSync(messages, JSON.stringify({ ...message, isAccepted, atMs: Date.now() }) + "\\n");
  response.writeHead(isAccepted ? 200 : isRefused ? 400 : 503).end(request.url);
}).listen(8080);`;

export type Received = Message & {
  finding: { kind: string; nodes: string[] } | null;
  isAccepted: boolean;
  atMs: number;
};

/** Returns the URL of the receiver in this namespace. It accepts any path. */
export const webhookUrl = ({ address }: Pick<Namespace, "address">): string => `http://${address}:8080/`;

export class Webhook {
  readonly #postsFile: string;
  readonly #brokenFile: string;
  readonly #refusedFile: string;

  constructor(directory: string) {
    this.#postsFile = join(directory, "messages");
    this.#brokenFile = join(directory, "broken");
    this.#refusedFile = join(directory, "refused");
  }

  /** Resolves with the receiver's URL. The receiver ends with its namespace. */
  async start(space: Namespace): Promise<string> {
    this.forget();
    const files = [this.#postsFile, this.#brokenFile, this.#refusedFile];
    await space.start("webhook", process.execPath, "-e", RECEIVER, ...files);
    return webhookUrl(space);
  }

  /** Returns every POST, also the refused ones, oldest first. */
  posts(): Received[] {
    const lines = readFileSync(this.#postsFile, "utf8").split("\n").slice(0, -1);
    return lines.map((line) => JSON.parse(line) as Received);
  }

  /** Returns the POSTs that the receiver has accepted. */
  messages(): Received[] {
    return this.posts().filter(({ isAccepted }) => isAccepted);
  }

  forget(): void {
    writeFileSync(this.#postsFile, "");
  }

  /** A broken receiver responds with 503. */
  setBroken(isBroken: boolean): void {
    if (isBroken) writeFileSync(this.#brokenFile, "");
    else rmSync(this.#brokenFile);
  }

  /** Responds with 400 to each body that contains the text. `undefined` ends that. */
  refuse(text: string | undefined): void {
    if (text === undefined) rmSync(this.#refusedFile);
    else writeFileSync(this.#refusedFile, text);
  }
}
