/** A web UI that stays open must not leak memory in its sidecar. */
import { jest } from "@jest/globals";
import { ServerResponse } from "node:http";
import { servePage } from "../../../harness/shown-cluster.js";

describe("HttpApi: /page/live", () => {
  test("leaves no listeners behind after sending many large states", async () => {
    const writes = jest.spyOn(ServerResponse.prototype, "write");
    const { url, close } = await servePage({ hosts: 100 }, 500);
    try {
      const answer = await fetch(`${url}page/live`);
      const reader = (answer.body as ReadableStream<Uint8Array>).getReader();
      const listeners: number[] = [];
      while (listeners.length < 15) {
        const before = writes.mock.calls.length;
        while (writes.mock.calls.length === before) expect((await reader.read()).done).toBe(false);
        const response = writes.mock.contexts.at(-1) as ServerResponse;
        // The state must exceed the write buffer, or the server would never wait for "drain".
        expect(String(writes.mock.calls.at(-1)?.[0]).length).toBeGreaterThan(response.writableHighWaterMark);
        listeners.push(response.listenerCount("close") + response.listenerCount("drain"));
      }
      expect(Math.max(...listeners)).toBeLessThanOrEqual((listeners[0] ?? 0) + 2);
      await reader.cancel();
    } finally {
      writes.mockRestore();
      await close();
    }
  }, 60_000);
});
