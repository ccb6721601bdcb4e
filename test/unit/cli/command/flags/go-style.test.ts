/** Tests that flags and commands are understood as users of `consul` and `nomad` type them. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { BaseCommand } from "../../../../../src/cli/command/base-command.js";
import { suggestCommands } from "../../../../../src/cli/command/not-found.js";
import { type FlagShape, normalizeArgv } from "../../../../../src/cli/command/flags/go-style.js";
import { projectRoot } from "../../../../../src/runtime/project-root.js";

const { commands } = JSON.parse(readFileSync(join(projectRoot(), "oclif.manifest.json"), "utf8")) as {
  commands: Record<string, { flags: Record<string, FlagShape>; args: object }>;
};

function read(line: string) {
  const [id = "", ...argv] = line.split(" ");
  const { flags = {}, args = {} } = commands[id] ?? {};
  return normalizeArgv(argv, { flags: new Map(Object.entries(flags)), hasArgs: Object.keys(args).length > 0 });
}

describe("BaseCommand", () => {
  test("is the base class of every command, so all accept Go-style flags", async () => {
    const own = Object.keys(commands).filter((id) => !/^(help|autocomplete)/.test(id));
    for (const id of own) {
      const loaded = (await import(`../../../../../src/commands/${id.replace(":", "/")}.js`)) as {
        default: typeof BaseCommand;
      };
      expect([id, loaded.default.prototype instanceof BaseCommand]).toEqual([id, true]);
    }
  }, 60_000);
});

describe("normalizeArgv", () => {
  test.each([
    ["cluster:metrics -json", "--json"],
    ["cluster:metrics -format=json node-1", "--json node-1"],
    ["cluster:links --format JSON", "--json"],
    ["cluster:metrics -format Wide -filter=loss<=1%", "--format wide --filter=loss<=1%"],
    ["cluster:metrics --watch -json=true --watch=false", "--json"],
    ["cluster:metrics --json true", "--json true"],
    ["sidecar -config-file=a.json -data-dir b", "--config=a.json --state-dir b"],
    ["sidecar --enable-placement=true --nomad-metadata false", "--enable-placement --no-nomad-metadata"],
    ["sidecar --capability gpu ssd -no-insecure-bind=false", "--capability gpu ssd --insecure-bind"],
    ["cluster:spawn --env -json --mem -5 --name=", "--env -json --mem -5 --name="],
    ["probe -4c3 -i 1s -W=2s -count=2 host", "-4c3 -i 1s -W=2s --count=2 host"],
    ["cluster:usage -oout.csv -- -json", "-oout.csv -- -json"],
    ["policy:check -", "-"],
  ])("rewrites %s to %s", (line, argv) => expect(read(line)).toEqual({ argv: argv.split(" ") }));

  test.each([
    ["cluster:metrics --jsno", "Nonexistent flag: --jsno. Did you mean --json?"],
    ["cluster:metrics -http-addr=hunter2", "Did you mean --grpc-addr? For Consul, set CONSUL_HTTP_ADDR."],
    ["sidecar -http-addr=hunter2", "Did you mean --consul-http-addr or --http-bind-addr?"],
    ["sidecar --log_level=debug", "Did you mean --log-level?"],
    ["cluster:spawn --image nginx", "Did you mean --image-ref?"],
    ["probe -ca-file=hunter2", "Nonexistent flag: -ca-file. Did you mean --tls-ca?"],
    ["cluster:logs -fx", "Nonexistent flag: -fx. To list the flags, add --help."],
    ["cluster:list --token=hunter2", "Set CONSUL_HTTP_TOKEN or NOMAD_TOKEN, or use --api-token-file."],
    ["sidecar --consul-token hunter2", "or use --consul-token-file."],
    ["cluster:stop -token:hunter2", "or use --api-token-file."],
    ["sidecar --consul-http-auth=ann:hunter2", "Set CONSUL_HTTP_AUTH"],
    ["sidecar --enable-placement=hunter2", "--enable-placement takes no value other than true or false."],
  ])("rejects %s with advice and without repeating the value", (line, advice) => {
    const message = read(line).problem?.message;
    expect(message).toContain(advice);
    expect(message).not.toContain("hunter2");
  });

  test("still recognizes -json after an unknown flag", () => {
    expect(read("cluster:list --wrong -json").argv).toEqual(["--json"]);
  });

  test("accepts every flag of every command with one dash and with two", () => {
    for (const [id, { flags }] of Object.entries(commands)) {
      for (const [name, { type }] of Object.entries(flags)) {
        const flag = type === "boolean" ? name : `${name}=x`;
        for (const dashes of ["-", "--"]) expect(read(`${id} ${dashes}${flag}`)).toEqual({ argv: [`--${flag}`] });
      }
    }
  });
});

describe("suggestCommands", () => {
  test.each([
    ["status", ["cluster:metrics"]],
    ["members", ["cluster:metrics"]],
    ["agent", ["sidecar"]],
    ["job:stop:web", ["cluster:stop"]],
    ["alloc:logs", ["cluster:logs"]],
    ["cluster:probe", ["probe"]],
    ["cluster:lnks", ["cluster:links"]],
    ["policy:validate", ["policy:check"]],
    ["proof:ex", []],
    ["proof:exp", ["proof:export"]],
    ["cluster:restart", []],
  ])("for the unknown command %s are %j", (id, meant) => {
    const topics = ["cluster", "policy", "proof", "trust"];
    expect(suggestCommands(id, Object.keys(commands), topics)).toEqual(meant);
  });
});
