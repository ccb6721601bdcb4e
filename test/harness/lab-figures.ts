/** Reads latency and loss from every output of a lab host at the same time, and checks that the outputs agree. */
import { setTimeout as sleep } from "node:timers/promises";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import type { ListedFault } from "../../src/cli/faults/fault-list.js";
import type { linksDocument } from "../../src/cli/listings/link-document.js";
import type { metricsDocument } from "../../src/cli/listings/documents.js";
import { formatMs, formatPercent } from "../../src/cli/terminal/format-values.js";
import type { PageState } from "../../src/sidecar/view/live-state.js";
import type { Host } from "./lab.js";
import { pageOf } from "./lab-outputs.js";

/** `registerService` registers a Consul service with this name. */
const SERVICE = "web";
/** The web UI receives a new state at this interval. */
const PAGE_UPDATE_INTERVAL_MS = 2_000;

export interface Figures {
  latencyMs: number | undefined;
  lossRatio: number | undefined;
}

/** Holds the values on which all outputs agree. */
export interface OutputSnapshot {
  verdict: VerdictJson;
  hosts: Record<string, Figures & { state: string }>;
  /** The key is the two node names in sorted order, such as "host-1 host-2". */
  links: Record<string, Figures>;
  /** `cluster route` returns instances on these nodes. */
  routed: string[];
  /** These nodes match the filter. */
  filtered: string[];
}

export function registerService(host: Host): Promise<void> {
  return putToConsul(host, "agent/service/register", JSON.stringify({ Name: SERVICE, Port: 8080 }));
}

export async function putToConsul(host: Host, path: string, body = ""): Promise<void> {
  const put = await host.exec("curl", "-sSf", "-X", "PUT", "-d", body, `http://127.0.0.1:8500/v1/${path}`);
  expect(put).toMatchObject({ code: 0 });
}

/**
 * Reads all outputs, and rejects if one shows a value that the web UI did not show. Nodes keep publishing while the
 * commands run, so a value can match any state of the web UI during that time.
 */
export async function readAllOutputs(host: Host, filter: string): Promise<OutputSnapshot> {
  type Document<F extends (...args: never[]) => object> = ReturnType<F> & { verdict: VerdictJson };
  const pages = [await pageOf(host)];
  const reading = Promise.all([
    host.json<Document<typeof metricsDocument>>("cluster", "metrics", "--filter", filter),
    host.json<Document<typeof linksDocument>>("cluster", "links"),
    host.run("cluster", "metrics", "--fail-on", "bad"),
    host.run("cluster", "links"),
    host.json<{ instances: { node: string }[] }>("cluster", "route", SERVICE),
    host.json<{ faults: ListedFault[] }>("cluster", "faults"),
  ]);
  const ended = reading.then(() => true);
  while (!(await Promise.race([ended, sleep(PAGE_UPDATE_INTERVAL_MS, false)]))) pages.push(await pageOf(host));
  const [filtered, { links, verdict }, listing, table, route, { faults }] = await reading;
  const last = await pageOf(host);
  pages.push(last);
  expect(listing.code).toBe(verdict.bad ? 3 : 0);
  if (verdict.bad) expect(listing.stderr).toContain(verdict.suspect);
  for (const { kind, nodes } of verdict.findings)
    expect(faults).toContainEqual(expect.objectContaining({ kind, nodes, untilMs: null }));

  const snapshot: OutputSnapshot = {
    verdict,
    hosts: {},
    links: {},
    routed: route.instances.map(({ node }) => node).sort(),
    filtered: filtered.nodes.map(({ node }) => node),
  };
  for (const { node, latency, loss } of filtered.nodes)
    expect(pages.map((page) => hostOnPage(page, node))).toContainEqual(figuresOf(latency?.ms, loss?.ratio));
  for (const { name } of last.nodes) {
    const block = listing.stdout.split("\n\n").find((text) => text.includes(`State:           ${name}: `)) ?? "";
    const figures = findPrintedFigures(
      block,
      pages.map((page) => hostOnPage(page, name)),
      (ms) => `${ms.toFixed(2)} ms`,
    );
    snapshot.hosts[name] = { ...figures, state: block.trimEnd().split(`${name}: `).at(-1) ?? "" };
  }
  const pageLinks = pages.map(linksOnPage);
  for (const { a, b, present } of links) {
    const [pair, figures] = [`${a.node} ${b.node}`, figuresOf(present.latency?.ms, present.loss?.ratio ?? undefined)];
    const onPages = pageLinks.flatMap((all) => all.get(pair) ?? []);
    expect(onPages).toContainEqual(figures);
    const row = table.stdout.split("\n").find((line) => line.replace(/ +/, " ").startsWith(`${pair} `)) ?? "";
    findPrintedFigures(row, onPages);
    expect([pair, row.includes("no answer")]).toEqual([pair, present.noAnswer]);
    snapshot.links[pair] = figures;
  }
  return snapshot;
}

/** Returns the first candidate whose values all appear in the text. Throws if there is none. */
function findPrintedFigures(text: string, candidates: readonly Figures[], msText = formatMs): Figures {
  const found = candidates.find((figures) => textsOf(figures, msText).every((figure) => text.includes(figure)));
  if (text === "" || found === undefined) throw new Error(`the page had ${JSON.stringify(candidates)}, not: ${text}`);
  return found;
}

function hostOnPage({ nodes }: PageState, host: string): Figures {
  const node = nodes.find(({ name }) => name === host);
  return figuresOf(msOf(node?.latencyUs), node?.lossRatio);
}

function linksOnPage({ nodes, links }: PageState): Map<string, Figures> {
  return new Map(
    links.map(({ a, b, rtt, lossRatio }) => [
      [nodes[a]?.name ?? "", nodes[b]?.name ?? ""].sort().join(" "),
      figuresOf(msOf(rtt?.p50Us), lossRatio),
    ]),
  );
}

function figuresOf(latencyMs: number | undefined, lossRatio: number | undefined): Figures {
  return { latencyMs, lossRatio: lossRatio === undefined ? undefined : Number(lossRatio.toFixed(6)) };
}

function textsOf({ latencyMs, lossRatio }: Figures, msText: typeof formatMs): string[] {
  return [
    ...(latencyMs === undefined ? [] : [msText(latencyMs)]),
    ...(lossRatio === undefined ? [] : [formatPercent(lossRatio)]),
  ];
}

function msOf(us: number | undefined): number | undefined {
  return us === undefined ? undefined : us / 1_000;
}
