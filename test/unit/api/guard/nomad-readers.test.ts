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
    [{ nomadToken: "timeout" }, /cannot check.*no response/],
    [{ authorization: BEARER.Authorization, nomadToken: "tenant" }, undefined],
    [{ authorization: "Bearer 0", nomadToken: "reader" }, undefined],
    [{ identities: ["prometheus"] }, undefined],
  ])("refuses a read with %j: %s", async (credentials, reason) => {
    const refusal = await setUp().guard.refusalToRead({ identities: [], ...credentials });
    expect(refusal).toEqual(reason && expect.stringMatching(reason));
  });

  test("refuses a change by a Nomad token that may not read, and by a certificate that may only read", async () => {
    const { guard } = setUp();
    await expect(guard.admit({ identities: [], nomadToken: NOMAD_TOKEN })).rejects.toThrow("every namespace");
    await expect(guard.admit({ identities: ["prometheus"] })).rejects.toThrow("--tls-allow");
  });
});

describe("NomadReaders", () => {
  test("asks Nomad once a minute about a reader, and at once about a token that it has refused", async () => {
    const { clock, state, readers } = setUp();
    await Promise.all([readers.refusalOf("reader"), readers.refusalOf("tenant")]);
    state.readers = ["tenant"];
    clock.ms = 59_000;
    const refusals = [await readers.refusalOf("reader"), await readers.refusalOf("tenant")];
    expect([refusals, state.checks]).toEqual([[undefined, undefined], 3]);
    clock.ms = 60_000;
    expect(await readers.refusalOf("reader")).toContain("every namespace");
  });
});
