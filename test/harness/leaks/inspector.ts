/** Connects to every thread of a Node.js process that runs with `--inspect`, by the Chrome DevTools Protocol. */
import { EventEmitter, once } from "node:events";
import { WebSocket } from "ws";

interface Message {
  id?: number;
  method?: string;
  params?: unknown;
  result?: unknown;
  error?: { message: string };
}

const CALL_TIMEOUT_MS = 180_000;

/** Emits each notification of the protocol under its name. */
export class InspectedThread extends EventEmitter {
  #lastId = 0;

  constructor(
    readonly name: string,
    private readonly send: (text: string) => void,
  ) {
    super();
  }

  async call(method: string, params: object = {}): Promise<unknown> {
    const id = ++this.#lastId;
    const response = once(this, `response ${id}`, { signal: AbortSignal.timeout(CALL_TIMEOUT_MS) });
    this.send(JSON.stringify({ id, method, params }));
    const [{ result, error }] = (await response) as [Message];
    if (error !== undefined) throw new Error(`${this.name}: ${method}: ${error.message}`);
    return result;
  }

  receive(text: string): void {
    const message = JSON.parse(text) as Message;
    if (message.method === undefined) this.emit(`response ${message.id}`, message);
    else this.emit(message.method, message.params);
  }

  /** Stalls the thread for seconds, and needs over 100 MiB. Objects keep their IDs until the connection closes. */
  async heapSnapshot(): Promise<string> {
    const chunks: string[] = [];
    const collect = ({ chunk }: { chunk: string }) => void chunks.push(chunk);
    this.on("HeapProfiler.addHeapSnapshotChunk", collect);
    await this.call("HeapProfiler.takeHeapSnapshot");
    this.off("HeapProfiler.addHeapSnapshotChunk", collect);
    return chunks.join("");
  }
}

/** Returns the main thread and the workers that run now. `address` is the inspector's HOST:PORT. */
export async function inspectThreads(name: string, address: string, signal: AbortSignal): Promise<InspectedThread[]> {
  const [{ id }] = (await (await fetch(`http://${address}/json/list`)).json()) as [{ id: string }];
  const socket = new WebSocket(`ws://${address}/${id}`);
  await once(socket, "open");
  signal.addEventListener("abort", () => socket.terminate());
  const main = new InspectedThread(`${name}, main thread`, (text) => socket.send(text));
  socket.on("message", (data: Buffer) => main.receive(data.toString()));

  const workers = new Map<string, InspectedThread>();
  main.on("NodeWorker.attachedToWorker", ({ sessionId }: { sessionId: string }) => {
    // If a message is not delivered, the worker's own call times out.
    const send = (message: string) =>
      void main.call("NodeWorker.sendMessageToWorker", { sessionId, message }).catch(() => {});
    workers.set(sessionId, new InspectedThread(`${name}, worker ${workers.size + 1}`, send));
  });
  main.on("NodeWorker.receivedMessageFromWorker", ({ sessionId, message }: { sessionId: string; message: string }) =>
    workers.get(sessionId)?.receive(message),
  );
  await main.call("NodeWorker.enable", { waitForDebuggerOnStart: false });
  return [main, ...workers.values()];
}
