/** Builds the faults that the tests of incidents feed to the tracker and the writer. */
import type { Finding } from "../../../../src/beacon/diagnosis/findings.js";
import type { EndedFault, Fault } from "../../../../src/beacon/diagnosis/summary/faults.js";
import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import { fitIncident } from "../../../../src/features/incidents/store/documents.js";
import type { SigningContext } from "../../../../src/sidecar/self/self.js";
import { identity, NOW_MS } from "../../../harness/records.js";

export const at = (seconds: number): number => NOW_MS + seconds * 1_000;

/** One name gives a fault of that node, and two give one of their link. */
export function fault(nodes: string[], sinceS: number, more: Partial<Finding> & { lossRatio?: number } = {}): Fault {
  const { lossRatio = 0.1, kind = "loss", level = "bad", ...rest } = more;
  const [from, to] = [nodes[0] ?? "a", nodes[1] ?? "peer"].map((name) => ({ name, publicKey: "" }));
  const worst = { kind, level, what: "loss", from, to, lossRatio, signers: [] } as NonNullable<Finding["worst"]>;
  const scope = nodes.length === 1 ? "host" : "link";
  return { finding: { kind, level, scope, nodes, sinceMs: at(sinceS), links: 1, worst, ...rest } };
}

export function down(node: string, sinceS: number, condition: Fault["condition"] & {} = "down"): Fault {
  const { worst: _, ...finding } = fault([node], sinceS, { kind: "no-answer" }).finding;
  return { finding, condition };
}

export function ended(of: Fault, untilS: number): EndedFault {
  return { ...of, sinceMs: of.finding.sinceMs ?? 0, untilMs: at(untilS) } as EndedFault;
}

export const signingOf = (n: number, node = `node-${n}`) =>
  ({ node, datacenter: "dc1", epoch: 1, identity: identity(n) }) as unknown as SigningContext;

export const WRITER = signingOf(1, "w".repeat(64));

export function asStored(incident: Incident): Incident {
  return fitIncident(incident, WRITER, NOW_MS)!;
}
