/** Tests the request body of HTTP POST /spawn, and the policy warnings in its response. */
import { respondInJson } from "../../../../../src/features/pinned-workloads/api/calls.js";
import { workloadHandlers } from "../../../../../src/features/pinned-workloads/api/workload-handlers.js";
import type { SpawnSpec } from "../../../../../src/features/pinned-workloads/spawn-order.js";
import { someWorkloads } from "../../../../harness/some-workloads.js";

const ORDER = { image_ref: "nginx", cores: 1, memory: 64 };

/** Sends the body to the route's handler, with a fake in place of the placement. */
async function post(body: string | Buffer): Promise<{ status: number; answer: unknown; order: SpawnSpec | undefined }> {
  let order: SpawnSpec | undefined;
  const workloads = someWorkloads({
    spawn: async (given) => {
      order = given;
      const answer = { id: "a", requestId: "b", url: "", node: "node-1", status: "running", decisionId: "" } as const;
      return { ...answer, passedOver: [], policyWarnings: given.policy === undefined ? [] : ["rules.max_latency"] };
    },
  });
  const asked = { body: Buffer.from(body), query: new URLSearchParams(), signal: new AbortController().signal };
  const answer = await respondInJson("Spawn", workloadHandlers(workloads), asked, { by: "bearer", name: "bearer" });
  return { status: answer.status, answer: JSON.parse(String(answer.body)), order };
}

describe("POST /spawn", () => {
  test("accepts a body in UTF-16 or with a byte order mark, and names the line of a syntax error", async () => {
    const text = JSON.stringify(ORDER);
    const { requestId: _, ...order } = (await post(text)).order as SpawnSpec;
    for (const body of [`\ufeff${text}`, Buffer.from(`\ufeff${text}`, "utf16le")])
      expect(await post(body)).toMatchObject({ status: 200, order });
    expect(await post('{\n"image_ref": "nginx",\n}')).toMatchObject({
      status: 400,
      answer: { error: "the body is not JSON: line 3: there is a comma before the closing bracket. Delete it" },
    });
    expect(await post('{"image_ref": "nginx", "image_ref": "redis"}')).toMatchObject({ status: 400, order: undefined });
  });

  test("returns warnings about parts of the policy that have no effect", async () => {
    const policy = JSON.stringify({ name: "near", mode: "enforce", rules: { max_latency: 1 } });
    expect(await post(JSON.stringify({ ...ORDER, policy }))).toMatchObject({
      answer: {
        response: { node: "node-1", policy_warnings: ["rules.max_latency"] },
      },
    });
  });
});
