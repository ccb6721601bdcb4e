// Generates the tables that mirror the code, between `<!-- scripts/tables.mjs: NAME -->` and `<!-- end -->`.
// It also writes schemas/policy.schema.json. `--check` fails if a file is out of date.
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { pathToFileURL } from "node:url";
import { root } from "./children.mjs";
import { LONG_SUITES } from "./long-suites.mjs";
import { filesUnder } from "./sources.mjs";

const load = (file) => import(pathToFileURL(join(root, "dist", file)));
const [
  { SETTINGS },
  { createMetrics },
  { TRUST_MEANING },
  { policySchema },
  { VERSION_2_FIELDS },
  { describeValidValues },
] = await Promise.all(
  [
    "settings.js",
    "runtime/telemetry/metrics.js",
    "cli/trust/trust-list.js",
    "policy/file/policy-schema.js",
    "policy/file/policy-fields.js",
    "policy/file/field-spec.js",
  ].map(load),
);

const table = (headings, rows) =>
  [headings, headings.map(() => "---"), ...rows].map((cells) => `| ${cells.join(" | ")} |`).join("\n");

/** Keeps a help text's first sentence and those that match `wanted`. `--help` and /metrics have the whole text. */
const summary = (help, wanted) =>
  help
    .split(/(?<=\.) /)
    .filter((sentence, i) => i === 0 || wanted.test(sentence))
    .join(" ");

const TABLES = {
  settings: () =>
    [...new Set(SETTINGS.map(({ group }) => group))].map((group) => `## ${group}\n\n${settingsOf(group)}`).join("\n\n"),
  "policy fields, version 2": () => table(["field", "takes", ""], fieldRows(VERSION_2_FIELDS)),
  "trust states": () =>
    table(
      ["trust", "means", "do"],
      Object.entries(TRUST_MEANING).map(([state, { means, todo }]) => [`\`${state}\``, means, todo]),
    ),
  metrics: metricTables,
  permissions: permissionTable,
  "long suites": () =>
    table(
      ["Suite", "Tier", "What it does", "Needs", "Minutes"],
      LONG_SUITES.toSorted((a, b) => Number(b.gate ?? false) - Number(a.gate ?? false)).map((suite) => [
        `\`${suite.name}\``,
        `${suite.gate ? "gate" : "rest"}${suite.alone ? ", alone" : ""}`,
        suite.purpose,
        suite.needs.join(", "),
        suite.minutes,
      ]),
    ),
};

/** Leaves out the limits that hardly any policy reaches. The schema and the error messages have them. */
const briefValues = (spec) =>
  describeValidValues(spec)
    .replace(/^a list of at most \d+ entries, each /, "list: ")
    .replace(/a text of \d+ to \d+ characters/, "text")
    .replace(/^a (?:whole )?number \((?:an? )?(.+)\)/, "$1")
    .replace(/, 0 or more|, from 2 to 2|, from 0 to 10{4,}| and at most 10{4,}|: (?:lower-case )?letters.*/, "")
    .replaceAll('" or "', '", "');

const CALLERS = {
  reader: "With `--private-reads`, callers with a credential. Otherwise anyone who can reach the port",
  local: "Local users of the host, and clients with a certificate from the client CA. Others need a credential",
  authenticated: "Only callers with a credential, even on loopback",
};

async function permissionTable() {
  // The federation server is not a sidecar.
  const { BeaconNetworkDefinition: _, ...exported } = await load("api/messages/service-definition.js");
  const methods = Object.entries(exported).flatMap(([name, service]) =>
    name.endsWith("Definition") ? Object.values(service) : [],
  );
  const callsOf = (level) =>
    methods.filter(({ access }) => access === level).map(({ path }) => `\`${path.split(".").at(-1)}\``);
  return table(
    ["gRPC calls", "allowed for"],
    Object.entries(CALLERS).map(([level, callers]) => [callsOf(level).join(", "), callers]),
  );
}

/** These groups have the settings that the `consul` and `nomad` commands have too. */
const AGENT_GROUPS = new Set(["Consul", "Nomad"]);

function settingsOf(group) {
  const specs = SETTINGS.filter((spec) => spec.group === group);
  const nameOf = ({ secret, name, kind }) =>
    secret ? `(file: \`${name}\`)` : `\`--${name}\`${kind === "list" ? " (repeatable)" : ""}`;
  if (AGENT_GROUPS.has(group)) {
    const rows = specs.map((spec) => [nameOf(spec), `\`${spec.env}\``]);
    return `These mean the same as for the \`${group.toLowerCase()}\` command.\n\n${table(["flag", "environment"], rows)}`;
  }
  const rows = specs.map((spec) => [
    nameOf(spec),
    `\`${spec.env}\``,
    (spec.default ?? "") === "" ? "" : `\`${spec.default}\``,
    summary(spec.help, /^Default|must/) + (spec.choices ? ` Values: \`${spec.choices.join("`, `")}\`.` : ""),
  ]);
  return table(["flag", "environment", "default", ""], rows);
}

/** The fields of these objects differ only in the value that they are about, so only the first is described. */
const UNIFORM_OBJECTS = new Set(["unknown", "scoring.ranges"]);

function fieldRows(fields, at = "") {
  return Object.entries(fields).flatMap(([name, spec]) => {
    const path = `${at}${name}`;
    const inner =
      spec.kind === "object" ? spec : spec.kind === "list" && spec.of.kind === "object" ? spec.of : undefined;
    const takes = inner === undefined ? briefValues(spec) : spec.kind === "list" ? "objects" : "object";
    const row = [`\`${path}\`${spec.required ? " (required)" : ""}`, takes, spec.help];
    if (inner === undefined) return [row];
    const rows = fieldRows(inner.fields, `${path}${spec.kind === "list" ? "[]" : ""}.`);
    if (!UNIFORM_OBJECTS.has(path)) return [row, ...rows];
    const [first, ...others] = Object.keys(inner.fields);
    return [
      row,
      ...fieldRows({ [first]: inner.fields[first] }, `${path}.`),
      [others.map((other) => `\`${path}.${other}\``).join(", "), "the same", "Likewise for these values."],
    ];
  });
}

/**
 * Updates the metrics' rows and keeps the page's headings and order. To add a metric, add a row with only its name, or
 * add the name to the list of internals.
 */
async function metricTables(before) {
  const { registry } = createMetrics({ defaults: false });
  const features = readdirSync(join(root, "src/features")).filter((name) =>
    existsSync(join(root, "src/features", name, "metrics.ts")),
  );
  for (const name of features)
    for (const [exported, create] of Object.entries(await load(`features/${name}/metrics.js`)))
      if (/^create\w+Metrics$/.test(exported)) create(registry);
  const rows = new Map(
    (await registry.getMetricsAsJSON()).map(({ name, type, help }) => {
      const labels = registry.getSingleMetric(name).labelNames.join(",");
      const series = labels === "" ? name : `${name}{${labels}}`;
      const mark = type === (name.endsWith("_total") ? "counter" : "gauge") ? "" : ` (${type})`;
      const meaning = summary(help, /^The label|exports/).replace(
        /The placement leader exports .* a copy\./,
        "(leader)",
      );
      return [name, `| \`${series}\`${mark} | ${meaning} |`];
    }),
  );
  const lines = before.split("\n").flatMap((line) => {
    const name = /^[|-] `(\w+)/.exec(line)?.[1];
    if (name === undefined) return [line];
    const row = rows.get(name);
    rows.delete(name);
    return row === undefined ? [] : [line.startsWith("-") ? `- ${row.split(" ")[1]}` : row];
  });
  if (rows.size > 0)
    throw new Error(`docs/reference/metrics.md needs a line with each of ${[...rows.keys()].join(", ")}`);
  return lines.join("\n");
}

async function filled(text) {
  const parts = text.split(/(<!-- scripts\/tables\.mjs: .+ -->\n)([^]*?)(\n<!-- end -->)/);
  for (let i = 1; i < parts.length; i += 4) {
    const name = /: (.+) -->/.exec(parts[i])[1];
    parts[i + 1] = await TABLES[name](parts[i + 1]);
  }
  return parts.join("");
}

const pages = [...filesUnder(join(root, "docs")), join(root, "test/README.md")].filter((file) => file.endsWith(".md"));
const wanted = new Map([[join(root, "schemas/policy.schema.json"), `${JSON.stringify(policySchema(), null, 2)}\n`]]);
for (const page of pages) wanted.set(page, await filled(readFileSync(page, "utf8")));

for (const [path, text] of wanted) {
  if (existsSync(path) && readFileSync(path, "utf8") === text) continue;
  if (!process.argv.includes("--check")) writeFileSync(path, text);
  else {
    console.error(`${relative(root, path)} is out of date: run \`npm run generate\` and commit it`);
    process.exitCode = 1;
  }
}
process.exit();
