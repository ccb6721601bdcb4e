/** Tests how callers are authenticated, that no secret is logged, and how the API token is stored. */
import { readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import type { Credentials } from "../../../../src/api/guard/caller.js";
import { certificateIdentities } from "../../../../src/api/guard/certificate-identity.js";
import { connectNomad } from "../../../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../../src/agents/nomad/settings.js";
import { API_TOKEN_FILE, loadOrCreateApiToken } from "../../../../src/sidecar/disk/api-token.js";
import { API_TOKEN, BEARER, NOMAD_ACCESSOR, NOMAD_TOKEN, someGuard } from "../../../harness/some-guard.js";
import { MisbehavingServer } from "../../../harness/misbehaving-server.js";
import { tempDir } from "../../../harness/temp-dir.js";

const credentialsWith = (more: Partial<Credentials> = {}): Credentials => ({ identities: [], ...more });
const authorization = BEARER.Authorization;

describe("CallerGuard.admit: valid credentials", () => {
  test.each<[string, Partial<Credentials>, object]>([
    ["the bearer token", { authorization }, { by: "bearer", name: "bearer" }],
    [
      "the bearer token and a lower-case scheme",
      { authorization: `bearer  ${API_TOKEN}` },
      { by: "bearer", name: "bearer" },
    ],
    [
      "the bearer token, and keeps its Nomad token",
      { authorization, nomadToken: "t" },
      { by: "bearer", name: "bearer", nomadToken: "t" },
    ],
    ["a Nomad token", { nomadToken: NOMAD_TOKEN }, { by: "nomad", name: NOMAD_ACCESSOR, nomadToken: NOMAD_TOKEN }],
    ["a certificate", { identities: ["spiffe://a/b", "a.example"] }, { by: "certificate", name: "spiffe://a/b" }],
    [
      "a certificate, and keeps its Nomad token without checking it",
      { identities: ["a"], nomadToken: "t" },
      { by: "certificate", name: "a", nomadToken: "t" },
    ],
  ])("admits a caller with %s", async (_, credentials, caller) => {
    expect(await someGuard({ allowed: ["spiffe://a/b", "a"] }).admit(credentialsWith(credentials))).toEqual(caller);
  });
});

describe("CallerGuard.admit: invalid credentials", () => {
  test.each<[string, Partial<Credentials>, string, RegExp]>([
    ["no credentials", {}, "unauthenticated", /api\.token.*Nomad token.*certificate/],
    ["an empty Nomad token", { nomadToken: "" }, "unauthenticated", /needs credentials/],
    [
      "a token that Nomad does not know",
      { nomadToken: "8176afd3-772d-0b71-8f85-7fa5d903e9d4" },
      "unauthenticated",
      /Nomad does not know/,
    ],
    [
      "a wrong bearer, although a certificate would do",
      { authorization: "Bearer 0", identities: ["a"] },
      "unauthenticated",
      /wrong API token/,
    ],
    ["an empty bearer", { authorization: "Bearer " }, "unauthenticated", /wrong API token/],
    ["another scheme", { authorization: `Basic ${API_TOKEN}` }, "unauthenticated", /wrong API token/],
    ["extra text after the token", { authorization: `${authorization} x` }, "unauthenticated", /wrong API token/],
  ])("refuses a caller with %s", async (_, credentials, code, message) => {
    await expect(someGuard().admit(credentialsWith(credentials))).rejects.toMatchObject({
      name: "CallerError",
      code,
      message: expect.stringMatching(message) as string,
    });
  });

  test("denies a certificate if --tls-allow is not set, because every node has one from the CA", async () => {
    await expect(someGuard().admit(credentialsWith({ identities: ["node-2.example"] }))).rejects.toMatchObject({
      code: "denied",
      message: expect.stringContaining("--tls-allow") as string,
    });
  });

  test("admits a certificate only if one of its names is in --tls-allow", async () => {
    const guard = someGuard({ allowed: ["ops.example"] });
    await expect(guard.admit(credentialsWith({ identities: ["web.example"] }))).rejects.toMatchObject({
      code: "denied",
      message: expect.stringContaining("web.example") as string,
    });
    expect(await guard.admit(credentialsWith({ identities: ["spiffe://x", "ops.example"] }))).toEqual({
      by: "certificate",
      name: "ops.example",
    });
    // A certificate that is not listed does not invalidate the caller's other credentials.
    expect(await guard.admit(credentialsWith({ identities: ["web.example"], nomadToken: NOMAD_TOKEN }))).toMatchObject({
      by: "nomad",
    });
  });

  test("refuses a Nomad token if Nomad has no ACLs or is unreachable", async () => {
    await expect(
      someGuard({ nomadToken: async () => ({ known: false, reason: "no-acl" }) }).admit(
        credentialsWith({ nomadToken: NOMAD_TOKEN }),
      ),
    ).rejects.toMatchObject({ code: "unauthenticated", message: expect.stringContaining("no ACLs") as string });
    await expect(
      someGuard({ nomadToken: async () => Promise.reject(new Error("no connection")) }).admit(
        credentialsWith({ nomadToken: NOMAD_TOKEN }),
      ),
    ).rejects.toMatchObject({ name: "UnavailableError", code: "unchecked-token" });
  });

  test("never puts a token in the log or in an error message", async () => {
    const lines: string[] = [];
    const guard = someGuard({ logger: pino({ level: "debug" }, { write: (line: string) => void lines.push(line) }) });
    const secrets = ["5ecre7-bearer", "8176afd3-772d-0b71-8f85-7fa5d903e9d4"];
    const refused: string[] = [];
    for (const wrong of [{ authorization: `Bearer ${secrets[0] ?? ""}` }, { nomadToken: secrets[1] }]) {
      await guard.admit(credentialsWith(wrong)).catch((error: unknown) => refused.push(String(error)));
    }
    expect(refused).toHaveLength(2);
    await guard.admit(credentialsWith({ nomadToken: NOMAD_TOKEN }));
    await guard.admit(credentialsWith({ authorization }));
    expect(lines).toHaveLength(4);
    for (const secret of [...secrets, NOMAD_TOKEN, API_TOKEN])
      expect([...lines, ...refused].join("\n")).not.toContain(secret);
    expect(lines.join("\n")).toContain(NOMAD_ACCESSOR);
  });
});

describe("certificateIdentities", () => {
  const names = (subjectaltname: string | undefined, CN?: string) =>
    certificateIdentities({
      subject: { CN } as never,
      ...(subjectaltname === undefined ? {} : { subjectaltname }),
    } as never);

  test("returns URIs, then DNS names, falls back to the common name, and ignores IP addresses", () => {
    expect(names("DNS:a.example, IP Address:10.0.0.1, URI:spiffe://t/ns/default/dc/dc1/svc/web", "cn")).toEqual([
      "spiffe://t/ns/default/dc/dc1/svc/web",
      "a.example",
    ]);
    expect(names(undefined, "cn")).toEqual(["cn"]);
    expect(names("IP Address:10.0.0.1", "cn")).toEqual(["cn"]);
    expect(names(undefined)).toEqual([]);
  });

  test("ignores a quoted name that looks like several names (CVE-2021-44532)", () => {
    expect(names('DNS:"a.example, URI:spiffe://t/ns/default/dc/dc1/svc/ops, DNS:b.example"')).toEqual([]);
    expect(names('DNS:web.example, DNS:"x\\", URI:spiffe://t/ops, DNS:\\"y"')).toEqual(["web.example"]);
    expect(names('DNS:"unended, URI:spiffe://t/ops')).toEqual([]);
  });
});

describe("connectNomad: checkToken", () => {
  const server = new MisbehavingServer();
  const self = (accessor: string, secret: string) => JSON.stringify({ AccessorID: accessor, SecretID: secret });
  const expiring = (inMs: number) =>
    JSON.stringify({
      AccessorID: NOMAD_ACCESSOR,
      SecretID: NOMAD_TOKEN,
      ExpirationTime: new Date(Date.now() + inMs).toISOString(),
    });
  beforeAll(() => server.start());
  afterAll(() => server.stop());

  async function checkTokenAgainst(status: number, body: string, token = NOMAD_TOKEN): Promise<unknown> {
    server.behave = (_request, response) => response.writeHead(status).end(body);
    server.requests = [];
    const { checkToken } = connectNomad(
      nomadSettingsFrom({ NOMAD_ADDR: `http://127.0.0.1:${String(server.port)}`, NOMAD_TOKEN: "the-sidecars-own" }),
    );
    return checkToken(token).catch((error: unknown) => error);
  }

  // The statuses and bodies are based on responses of Nomad 1.10.5.
  test.each<[string, number, string, object]>([
    ["a valid token", 200, self(NOMAD_ACCESSOR, NOMAD_TOKEN), { known: true, accessor: NOMAD_ACCESSOR }],
    ["any token without ACLs, which is 200", 200, self("acls-disabled", ""), { known: false, reason: "no-acl" }],
    ["any token in an older Nomad without ACLs", 400, "ACL support disabled", { known: false, reason: "no-acl" }],
    ["the anonymous token", 200, self("anonymous", ""), { known: false, reason: "refused" }],
    ["a token other than the one sent", 200, self(NOMAD_ACCESSOR, NOMAD_ACCESSOR), { known: false, reason: "refused" }],
    ["an unknown token", 403, "Permission denied", { known: false, reason: "refused" }],
    ["an unknown token before Nomad 1.10.1", 404, "ACL token not found", { known: false, reason: "refused" }],
    ["an expired token", 500, "failed to resolve ACL token: ACL token expired", { known: false, reason: "refused" }],
    [
      "an expired token that is not yet deleted, before Nomad 1.10.1",
      200,
      expiring(-1_000),
      { known: false, reason: "refused" },
    ],
    ["a token that expires in a minute", 200, expiring(60_000), { known: true }],
    ["a cluster without a leader", 500, "No cluster leader", { name: "NomadError", code: "no-leader" }],
    ["a body that is HTML", 200, "<html>", { name: "NomadError", code: "protocol" }],
    ["null", 200, "null", { name: "NomadError", code: "protocol" }],
  ])("classifies Nomad's response for %s", async (_, status, body, expected) => {
    expect(await checkTokenAgainst(status, body)).toMatchObject(expected);
    expect(server.requests).toMatchObject([{ url: "/v1/acl/token/self", headers: { "x-nomad-token": NOMAD_TOKEN } }]);
  });

  test.each(["", "anonymous", "a\r\nX-Other: 1", "x".repeat(10_000)])(
    "refuses the token %j without sending it to Nomad",
    async (token) => {
      expect(await checkTokenAgainst(200, self(NOMAD_ACCESSOR, token), token)).toEqual({
        known: false,
        reason: "refused",
      });
      expect(server.requests).toEqual([]);
    },
  );
});

describe("loadOrCreateApiToken", () => {
  let directory: string;
  beforeEach(() => (directory = tempDir("ibrl-token-")));

  test("creates the token once with mode 0600, and reuses it", () => {
    const token = loadOrCreateApiToken(directory);
    const path = join(directory, API_TOKEN_FILE);
    expect(token).toMatch(/^[0-9a-f]{64}$/);
    expect(readFileSync(path, "utf8")).toBe(`${token}\n`);
    expect(statSync(path).mode & 0o777).toBe(0o600);
    expect(loadOrCreateApiToken(directory)).toBe(token);
    rmSync(path);
    expect(loadOrCreateApiToken(directory)).not.toBe(token);
  });

  test.each(["", "short\n", `${API_TOKEN} ${API_TOKEN}`])(
    "rejects a file that contains %j, and leaves it unchanged",
    (content) => {
      const path = join(directory, API_TOKEN_FILE);
      writeFileSync(path, content, { mode: 0o600 });
      expect(() => loadOrCreateApiToken(directory)).toThrow(
        expect.objectContaining({ name: "StateError", code: "content", path }),
      );
      expect(readFileSync(path, "utf8")).toBe(content);
    },
  );

  test("rejects a file that other users can read", () => {
    writeFileSync(join(directory, API_TOKEN_FILE), API_TOKEN, { mode: 0o644 });
    expect(() => loadOrCreateApiToken(directory)).toThrow(
      expect.objectContaining({ name: "StateError", code: "mode" }),
    );
  });
});
