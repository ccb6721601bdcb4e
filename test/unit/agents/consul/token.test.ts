/** Tests which ACL token the Consul client sends while the token file changes. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { TokenSource } from "../../../../src/agents/consul/token.js";
import { MisbehavingServer, respondWithJson, respondWithText } from "../../../harness/misbehaving-server.js";
import { tempDir } from "../../../harness/temp-dir.js";

let directory: string;
let file: string;
beforeEach(() => {
  directory = tempDir("ibrl-token-");
  file = join(directory, "token");
});

describe("TokenSource", () => {
  test("keeps the last token while the file is missing, and then reads the new file", async () => {
    writeFileSync(file, "first\n");
    const tokens = new TokenSource("static", file);
    expect(await tokens.current()).toBe("first");
    rmSync(file);
    expect(await tokens.current()).toBe("first");
    writeFileSync(file, "second\n");
    expect(await tokens.current()).toBe("second");
  });

  test("uses the static token if the file is empty", async () => {
    writeFileSync(file, "\n");
    expect(await new TokenSource("static", file).current()).toBe("static");
  });
});

describe("connectConsul with a token file", () => {
  let server: MisbehavingServer;
  beforeEach(() => (server = new MisbehavingServer()).start());
  afterEach(() => server.stop());

  test("repeats a refused call with the new token if the file has changed", async () => {
    writeFileSync(file, "old");
    server.behave = (...exchange) => {
      writeFileSync(file, "new");
      const isNew = exchange[0].headers["x-consul-token"] === "new";
      (isNew ? respondWithJson("[]") : respondWithText(403, "ACL not found"))(...exchange);
    };
    expect((await server.connect({ CONSUL_HTTP_TOKEN_FILE: file }).nodes()).value).toEqual([]);
    expect(server.requests.map(({ headers }) => headers["x-consul-token"])).toEqual(["old", "new"]);
  });

  test("fails with `permission` and sends nothing if the file has never been readable", async () => {
    await expect(server.connect({ CONSUL_HTTP_TOKEN_FILE: file }).nodes()).rejects.toMatchObject({
      code: "permission",
      message: `catalog.nodes: CONSUL_HTTP_TOKEN_FILE: ${file}: does not exist`,
    });
    expect(server.requests).toEqual([]);
  });
});
