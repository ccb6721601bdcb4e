/** Runs one gray fault once. Each run has a new lab, because sidecars remember a link's faults and its usual loss. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Finding } from "../../src/beacon/diagnosis/findings.js";
import type { ClusterHealth } from "../../src/beacon/diagnosis/verdict.js";
import { linkIssueText } from "../../src/beacon/diagnosis/wording.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import { childController } from "../../src/runtime/child-signal.js";
import { isExpected } from "../../test/harness/gray-faults.js";
import { type Host, Lab } from "../../test/harness/lab.js";
import type { Crossing } from "../../test/harness/lab-faults.js";
import { pagesOf } from "../../test/harness/lab-outputs.js";
import { clockTicksPerSecond, cpuTicks, memory } from "../proc.js";
import type { Row, Site } from "./rows.js";
import { pingsOf, faultShownBetween, startSmokeping } from "./smokeping.js";

export interface RunOptions {
  hosts: number;
  warmUpS: number;
  /** A case that must have no finding is watched for this time. */
  quietS: number;
  /** The path of the smokeping_prober executable. */
  smokeping: string;
  /** Gets a line for each change of a verdict. */
  trace: (line: string) => void;
}

export interface Cost {
  rssMb: number;
  cpuPercent: number;
}

export interface Outcome {
  isRight: boolean;
  /** After this time, the expected finding was the only one on both watched sidecars, and it stayed so. */
  seconds?: number;
  /** The unexpected findings. A link finding of the right kind inside the faulty place does not count. */
  wrong: string[];
  /** This text says what smokeping's counters show. It is undefined if they show no fault. */
  pings: string | undefined;
  /**
   * The costs are measured on the second host, which is neither faulty nor watched. They are undefined if its sidecar
   * restarted.
   */
  costs: { sidecar: Cost; smokeping: Cost } | undefined;
}

/** A finding counts only if it lasts for this time. */
const MIN_STEADY_S = 20;
/** A quiet case still passes if at most this share of its verdicts is degraded. */
const MAX_DEGRADED_SHARE = 0.01;
const POLL_INTERVAL_MS = 500;

export async function runRow(row: Row, options: RunOptions, outer: AbortSignal): Promise<Outcome> {
  const lab = await Lab.start(0, { spare: options.hosts + 1 });
  const ending = childController(outer);
  const { signal } = ending;
  const site = siteOf(row, lab, signal);
  const { hosts } = site;
  const background: Promise<unknown>[] = [];
  const inBackground = (task: Promise<unknown>) => background.push(task.catch((error) => ending.abort(error)));
  try {
    if (row.before === "agents") await row.inject?.(site);
    await Promise.all(hosts.map(({ agent }) => agent.start().then(() => agent.waitReady({ signal }))));
    if (row.before === "sidecars") await row.inject?.(site);
    const probers = await Promise.all(hosts.map((host) => startSmokeping(options.smokeping, host, hosts)));
    const watcher = new VerdictWatcher(row, site, options.trace);
    await Promise.all(hosts.map(({ sidecar }) => sidecar.start().then(() => sidecar.waitReady({ signal }))));
    for (const host of watcher.watchedHosts) inBackground(watcher.watch(host));
    // smokeping_prober counts about one lost ping for each target at its start.
    let pings = { sent: 0, lost: (await pingsOf(hosts)).lost, late: 0 };
    if (row.before === undefined) {
      await sleep(options.warmUpS * 1_000, undefined, { signal });
      await waitFor("a good verdict before the fault", () => watcher.areGood || undefined, {
        timeoutMs: 300_000,
        signal,
      });
      pings = await pingsOf(hosts);
      watcher.markFaultStart();
      await row.inject?.(site);
      watcher.fromMs = performance.now();
    }
    if (row.sustain !== undefined) inBackground(row.sustain(site));
    const [sidecarCost, proberCost] = [costFromNow(hosts[1]!.sidecar), costFromNow(probers[1]!)];
    const seconds = await (row.expected === undefined
      ? sleep(options.quietS * 1_000, undefined, { signal })
      : watcher.waitForFinding(row.expected.withinS * (hosts.length === 8 ? 1 : 2)));
    const [sidecar, smokeping] = [sidecarCost(), proberCost()];
    return {
      isRight: row.expected === undefined ? watcher.wereQuiet : seconds !== undefined,
      ...(seconds === undefined ? {} : { seconds }),
      wrong: [...watcher.wrong],
      pings: faultShownBetween(pings, await pingsOf(hosts)),
      costs: sidecar && smokeping && { sidecar, smokeping },
    };
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    ending.abort();
    await Promise.all(background);
    await lab.end();
  }
}

function siteOf({ expected }: Row, lab: Lab, signal: AbortSignal): Site {
  const hosts = lab.hosts.slice(0, -1);
  const [, peer, host] = hosts as [Host, Host, Host];
  const half = Math.floor(hosts.length / 2);
  const crossings: Record<Finding["scope"], Crossing> = {
    host: [[host], hosts.filter((other) => other !== host)],
    link: [[host], [peer]],
    boundary: [hosts.slice(0, half), hosts.slice(half)],
    cluster: [hosts, hosts],
  };
  return { hosts, host, crossing: crossings[expected?.scope ?? "host"], spare: lab.hosts.at(-1) as Host, signal };
}

/**
 * Returns a function that gives the program's cost since this call, or undefined if the program has ended or restarted.
 */
function costFromNow(program: { pid: number | undefined; running: boolean }): () => Cost | undefined {
  const { pid } = program;
  if (pid === undefined || !program.running) return () => undefined;
  const [fromMs, ticks] = [performance.now(), cpuTicks(pid)];
  return () => {
    if (program.pid !== pid || !program.running) return undefined;
    const cpuS = (cpuTicks(pid) - ticks) / clockTicksPerSecond();
    return { rssMb: memory(pid).rssMb, cpuPercent: (100_000 * cpuS) / (performance.now() - fromMs) };
  };
}

/** Watches the verdicts that the web UI streams on the first and the last host. */
class VerdictWatcher {
  readonly watchedHosts: readonly Host[];
  readonly wrong = new Set<string>();
  /** The detection time counts from this moment. */
  fromMs = performance.now();
  readonly #latest = new Map<Host, ClusterHealth>();
  #counts = { all: 0, bad: 0, degraded: 0 };

  constructor(
    private readonly row: Row,
    private readonly site: Site,
    private readonly trace: RunOptions["trace"],
  ) {
    this.watchedHosts = [site.hosts[0] as Host, site.hosts.at(-1) as Host];
  }

  get areGood(): boolean {
    return this.#everyVerdict(({ level }) => level === "good");
  }

  get wereQuiet(): boolean {
    const { all, bad, degraded } = this.#counts;
    const endsWell = this.#everyVerdict((verdict) => this.row.endsWith?.(verdict, this.site) ?? true);
    return bad === 0 && degraded <= MAX_DEGRADED_SHARE * all && endsWell;
  }

  /** Marks the wrong findings so far as belonging to the warm-up. They stay in the list. */
  markFaultStart(): void {
    const early = [...this.wrong];
    this.wrong.clear();
    for (const name of early) this.wrong.add(`${name} (before the fault)`);
    this.trace("the fault begins");
  }

  async watch(host: Host): Promise<void> {
    let last = "";
    for await (const { verdict } of pagesOf(host, this.site.signal)) {
      this.#latest.set(host, verdict);
      const { findings } = verdict;
      this.#counts.all += 1;
      if (findings.some(({ level }) => level === "bad")) this.#counts.bad += 1;
      else if (findings.some(({ kind }) => kind !== "host-stalled")) this.#counts.degraded += 1;
      for (const finding of findings) if (!this.#isToleratedFinding(finding)) this.wrong.add(nameOf(finding));
      const troubles = [...verdict.bad, ...verdict.degraded];
      const said = `${verdict.state}, ${verdict.level}: ${findings.map(nameOf).join("; ")}`;
      const signers = troubles.map((trouble) => trouble.signers.map(({ node }) => node).join(" and "));
      const links = troubles.map(
        (one, at) =>
          `\n    ${one.from.name} → ${one.to.name} ${one.kind}, ${linkIssueText(one)}, signed by ${signers[at]}`,
      );
      if (said + signers.join() !== last)
        this.trace(`${this.#seconds.toFixed(0)} s, ${host.name}: ${said}${links.join("")}`);
      last = said + signers.join();
    }
  }

  /**
   * Returns the seconds until the expected finding appeared and stayed, or undefined if it did not within `withinS`.
   */
  async waitForFinding(withinS: number): Promise<number | undefined> {
    let sinceS: number | undefined;
    while (sinceS !== undefined || this.#seconds <= withinS) {
      const isNamed = this.#everyVerdict(
        ({ findings }) => findings.length === 1 && this.#isExpectedFinding(findings[0] as Finding),
      );
      if (!isNamed && sinceS !== undefined) this.wrong.add("the finding was not steady");
      sinceS = isNamed ? (sinceS ?? this.#seconds) : undefined;
      if (sinceS !== undefined && this.#seconds >= sinceS + MIN_STEADY_S) return sinceS;
      await sleep(POLL_INTERVAL_MS, undefined, { signal: this.site.signal });
    }
    return undefined;
  }

  get #seconds(): number {
    return (performance.now() - this.fromMs) / 1_000;
  }

  #everyVerdict(test: (verdict: ClusterHealth) => boolean): boolean {
    return this.#latest.size === this.watchedHosts.length && [...this.#latest.values()].every(test);
  }

  #isExpectedFinding(finding: Finding): boolean {
    const { expected, hasFigures = () => true } = this.row;
    return expected !== undefined && isExpected(finding, expected) && this.#isAtSite(finding) && hasFigures(finding);
  }

  #isToleratedFinding(finding: Finding): boolean {
    const { expected, interimKind: meanwhile } = this.row;
    const { kind, scope } = finding;
    const hasScope = scope === expected?.scope || scope === "link";
    return (kind === expected?.kind || kind === meanwhile) && hasScope && this.#isAtSite(finding);
  }

  #isAtSite({ scope, nodes, sides }: Finding): boolean {
    const groups = this.site.crossing.map((group) => group.map(({ name }) => name));
    const [left = [], right = []] = groups;
    const [a = "", b = ""] = nodes;
    const sorted = (lists: readonly (readonly string[])[]) =>
      lists
        .map((list) => list.toSorted().join())
        .sort((one, other) => one.localeCompare(other))
        .join(" ");
    return {
      host: a === this.site.host.name,
      link: (left.includes(a) && right.includes(b)) || (left.includes(b) && right.includes(a)),
      boundary: sorted(sides?.map((side) => side.nodes) ?? []) === sorted(groups),
      cluster: true,
    }[scope];
  }
}

function nameOf({ kind, scope, level, nodes, hint }: Finding): string {
  return `${level} ${kind} of ${[scope, ...(scope === "boundary" ? [] : nodes)].join(" ")}${hint ? ` (${hint.type})` : ""}`;
}
