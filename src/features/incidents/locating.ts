/**
 * A bad node shows on its links one by one. This decides how long a link's fault waits for a finding on the node, so
 * that the one message names the node. Pure.
 */
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { KINDS } from "../../beacon/diagnosis/kinds.js";
import type { LinkView } from "../../beacon/quality/links.js";

/** After this wait, the message still comes within 30 s of the finding. */
const SHORT_WAIT_MS = 17_000;
const SCAN_WAIT_MS = 60_000;
const LONG_WAIT_MS = 90_000;
/** A link that loses this share of its probes may not have been judged yet. */
const SUSPICIOUS_LOSS_RATIO = 0.002;

export interface LinkEvidence {
  links: readonly Pick<LinkView, "a" | "b" | "lossRatio" | "fiveMinutes">[];
  /** These are the present findings of single links. */
  findings: readonly Finding[];
  /** The ends of this many links are confirming a fault. */
  undecided: number;
}

export function waitForNodeMs(finding: Finding, { links, findings, undecided }: LinkEvidence): number {
  const others = findings.filter((other) => other !== finding);
  const isSuspect = (node: string): boolean => {
    if (others.some(({ kind, nodes }) => kind === finding.kind && nodes.includes(node))) return true;
    const rest = links.filter(
      ({ a, b }) => (a.name === node || b.name === node) && ![a, b].every(({ name }) => finding.nodes.includes(name)),
    );
    const lossy = rest.filter(
      ({ lossRatio = 0, fiveMinutes }) => Math.max(lossRatio, fiveMinutes?.lossRatio ?? 0) > SUSPICIOUS_LOSS_RATIO,
    );
    return finding.kind === "loss" && lossy.length > 0 && lossy.length * 2 >= rest.length;
  };
  if (finding.nodes.some(isSuspect)) return LONG_WAIT_MS;
  // A node scans its links in turn, so the others show nothing yet. These two kinds take the longest to confirm.
  if (finding.kind === "large-packets" || finding.kind === "some-paths") return SCAN_WAIT_MS;
  // The other links of a lossy node look clean until one of their ends publishes a new record.
  if (finding.kind === "loss") return SHORT_WAIT_MS;
  return undecided > 0 || others.length > 0 || KINDS[finding.kind].test === "scan" ? SHORT_WAIT_MS : 0;
}
