/** Counts one program's requests to a server, and the uncompressed bytes of the responses. */
import { once } from "node:events";
import { Agent, createServer, type IncomingMessage, request, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import type { ServerApi } from "./servers.js";

/** The proxy's own responses, by route. */
export type Imitations = Readonly<Record<string, (body: string) => Promise<unknown>>>;

export interface Tally {
  requests: number;
  bytes: number;
}

export class CountingProxy {
  /** The ended requests by route, which is a path without its IDs and numbers. */
  readonly tallies = new Map<string, Tally>();
  readonly #agent = new Agent({ keepAlive: true, maxFreeSockets: 4 });

  constructor(
    private readonly server: ServerApi,
    private readonly imitations: Imitations,
  ) {}

  /** Returns the proxy's URL. */
  async listen(): Promise<string> {
    const proxy = createServer({ keepAliveTimeout: 0 }, (incoming, response) => this.#serve(incoming, response));
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    return `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  }

  total(): Tally {
    const sum = (key: keyof Tally) => [...this.tallies.values()].reduce((total, tally) => total + tally[key], 0);
    return { requests: sum("requests"), bytes: sum("bytes") };
  }

  #serve(incoming: IncomingMessage, response: ServerResponse): void {
    const { method, url: path = "", headers } = incoming;
    const route = path
      .replace(/\?.*/, "")
      .replaceAll(/[\da-f-]{36,}/g, "ID")
      .replaceAll(/-\d+/g, "-N");
    let bytes = 0;
    response.on("close", () => {
      const before = this.tallies.get(route) ?? { requests: 0, bytes: 0 };
      this.tallies.set(route, { requests: before.requests + 1, bytes: before.bytes + bytes });
    });
    const imitate = this.imitations[route];
    if (imitate !== undefined) {
      const respond = (value: unknown) => {
        const body = JSON.stringify(value);
        bytes = body.length;
        response.end(body);
      };
      text(incoming)
        .then(imitate)
        .then(respond, () => response.destroy());
      return;
    }
    const { host, port } = this.server;
    const upstream = request({ host, port, method, path, headers, agent: this.#agent }, (answer) => {
      answer.on("data", (chunk: Buffer) => (bytes += chunk.length));
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    incoming.pipe(upstream).on("error", () => response.destroy());
    response.on("close", () => response.writableFinished || upstream.destroy());
  }
}
