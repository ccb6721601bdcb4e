import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { taskExecutor } from "../../../../../src/agents/nomad/admin/exec.js";
import { nomadSettingsFrom } from "../../../../../src/agents/nomad/settings.js";

describe("taskExecutor: a response that opens no WebSocket", () => {
  test.each([
    [400, "Bad Request", "rejected", /answered 400 instead of opening a WebSocket$/],
    [
      500,
      "websocket connection not found in context",
      "rejected",
      /500 .* \(websocket connection not found in context\)$/,
    ],
    [
      500,
      "websockets are disallowed in FIPS-140 mode\n",
      "rejected",
      /\(websockets are disallowed in FIPS-140 mode\)$/,
    ],
    [500, "No cluster leader", "server", /answered 500 instead of opening a WebSocket$/],
    [502, "websocket upstream is down", "server", /answered 502 instead of opening a WebSocket$/],
  ])("%i with %j has the code %s", async (status, body, code, message) => {
    const server = createServer((_, response) => response.writeHead(status).end(body)).listen(0, "127.0.0.1");
    await once(server, "listening");
    const settings = nomadSettingsFrom({ NOMAD_ADDR: `http://127.0.0.1:${(server.address() as AddressInfo).port}` });
    try {
      const result = taskExecutor(settings)({ allocationId: "id", task: "sidecar", command: ["/bin/true"] });
      await expect(result).rejects.toMatchObject({ code, message: expect.stringMatching(message) });
    } finally {
      server.close();
    }
  });
});
