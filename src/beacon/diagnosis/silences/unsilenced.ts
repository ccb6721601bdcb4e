/** Takes what the silences cover out of the diagnosis of the cluster. Pure. */
import { type Diagnosis, suspectsOf } from "../diagnosis.js";
import { compareFindings } from "../findings.js";
import { compareIssues, type LinkIssue } from "../link-issue.js";
import { type UnresponsiveHost, unresponsiveNodeFindings, outageFinding } from "../summary/members.js";
import { applySilences, type SilencedFinding, type SilenceLookup } from "./matching.js";

export interface Silenced {
  /**
   * A silence or a `known` key covers these findings. They are in none of the other lists, and do not affect the
   * state.
   */
  silenced: readonly SilencedFinding[];
  /** The list has the worst fault of each link whose faults are all silenced. Such a link is not bad or degraded. */
  silencedLinks: readonly LinkIssue[];
}

export function withoutSilenced(whole: Diagnosis, silenceOf: SilenceLookup, nowMs: number): Diagnosis & Silenced {
  const { present, links, faults } = whole;
  const ofLinks = whole.findings.filter(
    ({ scope, hint, nodes: [node = ""] }) => scope !== "host" || present.has(node) || hint?.type === "agent",
  );
  const { findings, silenced, isSilenced } = applySilences(
    ofLinks,
    { links, nodes: present, nowMs, faults },
    silenceOf,
  );
  const missed: UnresponsiveHost[] = [];
  for (const lost of whole.missed) {
    // To a silence, a node that is down and one whose agent or sidecar is down all have the kind `no-answer`.
    const outage = outageFinding(lost, lost.sinceMs ?? lost.silentSinceMs);
    // A silence of loss must not hide that Consul has lost the node. Only a blocked gossip port says that itself.
    const silence = (lost.cause?.kind === "consul-port" ? silenceOf(lost.cause) : undefined) ?? silenceOf(outage);
    if (silence === undefined) missed.push(lost);
    else silenced.push({ silence, lost, ...(lost.cause ?? outage) });
  }
  if (silenced.length === 0) return { silenced, silencedLinks: [], ...whole };
  const issues = [...faults.values()].flatMap((all) => all.find((one) => !isSilenced(one)) ?? []).sort(compareIssues);
  return {
    ...whole,
    missed,
    findings: [...missed.flatMap(unresponsiveNodeFindings), ...findings].sort(compareFindings),
    suspects: suspectsOf(findings, present),
    bad: issues.filter(({ level }) => level === "bad"),
    degraded: issues.filter(({ level }) => level === "degraded"),
    silenced: silenced.sort(compareFindings),
    silencedLinks: [...faults.values()].flatMap((all) => (all.every(isSilenced) ? all[0] : [])).sort(compareIssues),
  };
}
