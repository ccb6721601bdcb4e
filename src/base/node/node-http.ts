/**
 * Re-exports what the project needs from node:http without importing it. An `import` evaluates all exports of that
 * module, and its `WebSocket` export loads undici, which takes 12 MB of memory.
 */
import type http from "node:http";

export const { Agent, createServer, request } = process.getBuiltinModule("node:http");
export type Agent = http.Agent;
