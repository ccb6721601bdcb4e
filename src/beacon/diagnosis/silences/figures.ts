/** Declares the figure up to which a silence covers each kind of fault. A kind without one has no size. Pure. */
import type { Finding } from "../findings.js";
import type { FaultFigures, FindingKind } from "../kinds.js";

export type FigureUnit = "ratio" | "us" | "bytes";

interface Figure {
  unit: FigureUnit;
  of(fault: FaultFigures): number | undefined;
}

const LOSS: Figure = { unit: "ratio", of: ({ lossRatio }) => lossRatio };
const DELAY: Figure = { unit: "us", of: ({ rttUs }) => rttUs };

const FIGURES: Readonly<Partial<Record<string, Figure>>> = {
  loss: LOSS,
  // The share of the time without replies stays level while a link flaps, but the number of interruptions only grows.
  flapping: LOSS,
  "some-paths": { unit: "ratio", of: ({ shareRatio }) => shareRatio },
  slow: DELAY,
  "late-tail": DELAY,
  "host-stalled": DELAY,
  // This is the largest packet that passes, so a smaller figure is worse.
  "large-packets": { unit: "bytes", of: ({ packetBytes }) => packetBytes },
} satisfies Partial<Record<FindingKind, Figure>>;

/** By default a fault can grow to this many times its present size. */
const DEFAULT_FACTOR = 3;
const ETHERNET_MTU_BYTES = 1_500;

export function figureUnitOf(kind: string): FigureUnit | undefined {
  return Object.hasOwn(FIGURES, kind) ? FIGURES[kind]?.unit : undefined;
}

function figureOf({ kind, worst }: Pick<Finding, "kind" | "worst">): number | undefined {
  return worst && FIGURES[kind]?.of(worst);
}

export function isWorseThan(finding: Pick<Finding, "kind" | "worst">, upTo: number | undefined): boolean {
  const figure = figureOf(finding);
  if (figure === undefined || upTo === undefined) return false;
  return figureUnitOf(finding.kind) === "bytes" ? figure < upTo : figure > upTo;
}

/** Returns three times the figure of the worst of these findings of one kind, or undefined if none has a figure. */
export function defaultUpTo(findings: readonly Finding[]): number | undefined {
  const figures = findings.flatMap((finding) => figureOf(finding) ?? []);
  if (findings[0] === undefined || figures.length === 0) return undefined;
  const unit = figureUnitOf(findings[0].kind);
  if (unit === "us") return Math.ceil(DEFAULT_FACTOR * Math.max(...figures));
  if (unit === "ratio") return Math.min(1, Number((DEFAULT_FACTOR * Math.max(...figures)).toPrecision(2)));
  // The size of this fault is what a path lacks to Ethernet's MTU.
  const bytes = Math.min(...figures);
  return Math.max(0, Math.min(bytes, ETHERNET_MTU_BYTES - DEFAULT_FACTOR * (ETHERNET_MTU_BYTES - bytes)));
}
