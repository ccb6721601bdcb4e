/** Puts silences into words for all outputs. Pure. */
import type { Silence } from "../../silence.js";
import { quoteForShell } from "../../../base/text/shell-word.js";
import type { Finding } from "../findings.js";

/** Returns a text such as `silenced until 2026-01-05 17:30 UTC: cable ordered` or `accepted`. */
export function silenceText({ mode, untilMs, reason }: Pick<Silence, "mode" | "untilMs" | "reason">): string {
  return `${mode}${untilMs === undefined ? "" : ` until ${endText(untilMs)}`}${reason === "" ? "" : `: ${reason}`}`;
}

export function endText(untilMs: number): string {
  const [day = "", time = ""] = new Date(untilMs).toISOString().split("T");
  return time === "00:00:00.000Z" ? day : `${day} ${time.slice(0, 5)} UTC`;
}

/** Returns the shell command that silences the finding for a day. The operator has to fill in its reason. */
export function silenceCommandOf(finding: Pick<Finding, "kind" | "scope" | "nodes" | "sides">): string {
  const target = targetArguments(finding).map(quoteForShell).join(" ");
  return `hypercore silence add ${target} --kind ${finding.kind} --for 1d --reason "…"`;
}

function targetArguments({ scope, nodes, sides }: Pick<Finding, "scope" | "nodes" | "sides">): readonly string[] {
  if (scope === "host" || scope === "link") return nodes;
  const label = sides?.find((side) => side.label !== undefined)?.label;
  return label === undefined ? ["--cluster"] : ["--meta", `${label.type}=${label.name}`];
}
