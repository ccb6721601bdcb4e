/** Reads the cluster's health from each output of a lab host: the web UI, the commands and /metrics. */
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import type { PageState } from "../../src/sidecar/view/live-state.js";
import { statusLineOf } from "../../src/cli/faults/status-line.js";
import type { Host } from "./lab.js";
import { listed, metric, stateIn } from "./observe.js";

const JSON_COMMANDS = ["top", "links", "metrics", "list"] as const;

/** Returns the first state that the sidecar streams to the web UI. */
export async function pageOf(host: { sidecar: Pick<Host["sidecar"], "request"> }): Promise<PageState> {
  const closing = new AbortController();
  const response = await host.sidecar.request("/page/live", { signal: closing.signal });
  try {
    let text = "";
    for await (const bytes of response.body!) {
      text += Buffer.from(bytes).toString();
      if (text.endsWith("\n\n")) break;
    }
    return JSON.parse(text.replace(/^data: /, "")) as PageState;
  } finally {
    closing.abort();
  }
}

/** Yields each state that the sidecar streams to the web UI, until the signal aborts. Throws if the stream breaks. */
export async function* pagesOf(host: Host, signal: AbortSignal): AsyncGenerator<PageState> {
  try {
    const response = await host.sidecar.request("/page/live", { signal });
    let rest = "";
    for await (const text of response.body!.pipeThrough(new TextDecoderStream())) {
      const events = (rest + text).split("\n\n");
      rest = events.pop() ?? "";
      for (const event of events) if (event.startsWith("data: ")) yield JSON.parse(event.slice(6)) as PageState;
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
  if (!signal.aborted) throw new Error(`${host.name} has closed the stream of its page`);
}

export async function suspectOnPage(host: Host): Promise<string> {
  const { verdict, atMs } = await pageOf(host);
  return statusLineOf(verdict, atMs).suspect;
}

/** Returns the status line's first sentence, which names the suspect, keyed by the output that printed it. */
export async function suspectByOutput(host: Host): Promise<Record<string, string>> {
  const said = await Promise.all(
    JSON_COMMANDS.map(async (name): Promise<[string, string]> => {
      const { verdict } = await host.json<{ verdict: VerdictJson }>("cluster", name);
      return [`${name} --json`, verdict.suspect];
    }),
  );
  const { stdout } = await host.run("cluster", "top");
  return {
    page: await suspectOnPage(host),
    top: stdout.slice(0, stdout.indexOf(".") + 1),
    ...Object.fromEntries(said),
  };
}

/** Returns the counts of down nodes, bad nodes and bad links from /metrics, on which the alerts are based. */
export async function faultCountsInMetrics(host: Host): Promise<Record<string, number | undefined>> {
  const kinds = ["hosts-down", "hosts-bad", "links-bad"];
  const counts = kinds.map((kind) => metric(host.sidecar, "hypercore_ibrl_faults", { kind }));
  return Object.fromEntries((await Promise.all(counts)).map((count, i) => [kinds[i], count]));
}

export interface LinksDocument {
  verdict: { links: { bad: number } };
  links: {
    a: { node: string };
    b: { node: string };
    state: string;
    probedBy: string | null;
    fromA: { endMs: number } | null;
    fromB: { endMs: number } | null;
  }[];
}

/** A measurement that ends this long after a change contains no probes from before the change. */
const SETTLE_MS = 20_000;

/**
 * Asserts that no link is bad, and that both ends of each link among `hosts` agree on measurements made after
 * `sinceMs`.
 */
export async function expectLinksMeasured(by: Host, sinceMs: number, ...hosts: string[]): Promise<void> {
  // Tests poll this for minutes, so the command runs only once the sidecar has the reports that it needs.
  await expectReportsAfter(by, sinceMs + SETTLE_MS, hosts);
  const { links, verdict } = await by.json<LinksDocument>("cluster", "links");
  const found = links.flatMap(({ a, b, state, fromA, fromB }) => {
    const isNew = Math.min(fromA?.endMs ?? 0, fromB?.endMs ?? 0) > sinceMs + SETTLE_MS;
    return hosts.includes(a.node) && hosts.includes(b.node) ? [`${a.node} ${b.node} ${state} ${String(isNew)}`] : [];
  });
  const names = [...hosts].sort();
  const all = names.flatMap((a, i) => names.slice(i + 1).map((b) => `${a} ${b} agreed true`));
  expect([verdict.links.bad, ...found.sort()]).toEqual([0, ...all]);
}

/** The clocks of a lab can be this far ahead of the test's. */
const MAX_CLOCK_OFFSET_MS = 86_400_000;

async function expectReportsAfter(by: Host, endMs: number, hosts: readonly string[]): Promise<void> {
  const reported = (await listed(by.sidecar)).flatMap((state) =>
    (stateIn(state, MAX_CLOCK_OFFSET_MS)?.links ?? [])
      .filter((report) => report.endMs > endMs)
      .map(({ peer }) => `${state.node.name} about ${peer}`),
  );
  const wanted = hosts.flatMap((node) => hosts.filter((peer) => peer !== node).map((peer) => `${node} about ${peer}`));
  expect(reported).toEqual(expect.arrayContaining(wanted));
}
