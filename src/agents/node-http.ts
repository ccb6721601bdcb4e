/**
 * The values that we use from node:http. An `import` of that module evaluates all its exports, and since Node.js 22
 * its `WebSocket` export loads undici, which takes 12 MB of memory.
 */
import type http from "node:http";

export const { Agent, createServer, request } = process.getBuiltinModule("node:http");
export type Agent = http.Agent;
