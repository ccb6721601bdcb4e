/** Tests who may read with --private-reads. test/integration/journey.test.ts has real Nomad tokens. */
import type { Credentials } from "../../../../src/api/guard/caller.js";
import { NomadReaders } from "../../../../src/api/guard/nomad-readers.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { BEARER, NOMAD_TOKEN, someGuard } from "../../../harness/some-guard.js";

function setUp() {
  const clock = manualClock(0);
  const state = { readers: ["reader"], checks: 0 };
  const readers = new NomadReaders({
    clock,
    nomad: {
      checkToken: async (token) => {
        state.checks += 1;
        if (token === "timeout") throw new Error("no response");
        return token === "unknown" ? { known: false, reason: "refused" } : { known: true, accessor: "a" };
      },
      mayListAllJobs: async (token) => state.readers.includes(token),
    },
  });
  return { clock, state, readers, guard: someGuard({ readers }) };
}

describe("CallerGuard with --private-reads", () => {
  test.each<[Partial<Credentials>, RegExp | undefined]>([
    [{}, /no credential/],
    [{ nomadToken: "" }, /no credential/],
    [{ authorization: "Bearer 0" }, /API token is wrong/],
    [{ nomadToken: "unknown" }, /does not know/],
    [{ nomadToken: "tenant" }, /every namespace/],
    [{ authorization: BEARER.Authorization, nomadToken: "tenant" }, undefined],
    [{ authorization: "Bearer 0", nomadToken: "reader" }, undefined],
    [{ identities: ["prometheus"] }, undefined],
  ])("refuses a read with %j: %s", async (credentials, reason) => {
    const refusal = await setUp().guard.refusalToRead({ identities: [], ...credentials });
    expect(refusal).toEqual(reason && expect.stringMatching(reason));
  });

  test("neither admits nor refuses a token that Nomad cannot check, and asks again at once", async () => {
    const { guard, state } = setUp();
    const read = () => guard.refusalToRead({ identities: [], nomadToken: "timeout" });
    await expect(read()).rejects.toMatchObject({ name: "UnavailableError", code: "unchecked-token" });
    await expect(read()).rejects.toThrow("no response");
    expect(state.checks).toBe(2);
  });

  test("refuses a change by a Nomad token that may not read, and by a certificate that may only read", async () => {
    const { guard } = setUp();
    await expect(guard.admit({ identities: [], nomadToken: NOMAD_TOKEN })).rejects.toThrow("every namespace");
    await expect(guard.admit({ identities: ["prometheus"] })).rejects.toThrow("--tls-allow");
  });
});

describe("NomadReaders", () => {
  test.each([
    { result: "an admission", before: ["reader"], after: [], ttlMs: 60_000 },
    { result: "a refusal", before: [], after: ["reader"], ttlMs: 10_000 },
  ])("remembers $result for $ttlMs ms", async ({ before, after, ttlMs }) => {
    const { clock, state, readers } = setUp();
    state.readers = before;
    const first = await readers.refusalOf("reader");
    expect(first === undefined).toBe(before.length > 0);
    state.readers = after;
    clock.ms = ttlMs - 1;
    expect([await readers.refusalOf("reader"), state.checks]).toEqual([first, 1]);
    clock.ms = ttlMs;
    expect((await readers.refusalOf("reader")) === undefined).toBe(after.length > 0);
  });
});
