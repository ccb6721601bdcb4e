/** Completes a silence from the cluster's present faults, and stores it in Consul KV. */
import type { ConsulApi } from "../../agents/consul/api.js";
import type { Finding } from "../../beacon/diagnosis/findings.js";
import type { FindingKind } from "../../beacon/diagnosis/kinds.js";
import { defaultUpTo, figureUnitOf } from "../../beacon/diagnosis/silences/figures.js";
import { coversPlace } from "../../beacon/diagnosis/silences/matching.js";
import { currentHealthOf } from "../../beacon/diagnosis/verdict.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { encodeSilence, MAX_SILENCE_BYTES, silenceId, silencesPrefix } from "../../beacon/silence-codec.js";
import { isActive, labelledNode, namesNode, type Silence, type SilenceTarget } from "../../beacon/silence.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { MAX_SILENCES, readSilences } from "../../sidecar/view/silence-reader.js";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";
import { selectNodes } from "../sources/choose-nodes.js";
import { parseUpTo, UP_TO_EXAMPLES } from "./silence-flags.js";
import { findingSummary, targetText } from "./silence-view.js";
import { readCluster } from "../sources/consul-reader.js";
import { withNomadName } from "../sources/nomad-names.js";

export interface SilenceRequest extends Pick<Silence, "mode" | "reason"> {
  /** Without `nodes` and `meta`, the silence is for the cluster. */
  nodes: readonly string[];
  meta: Record<string, string> | undefined;
  kind: FindingKind | undefined;
  /** The text of the flag, because its unit depends on the kind. */
  upTo: string | undefined;
  forMs: number | undefined;
}

export interface AddedSilence {
  silence: Silence;
  replaced: boolean;
  covered: readonly Finding[];
  /** The findings at the silence's place that still raise their alarms. */
  uncovered: readonly Finding[];
}

/** Also deletes the silences that have ended. Rejects with UsageError, CommandError or ConsulError. */
export async function addSilence(
  consul: ConsulApi,
  datacenter: string,
  request: SilenceRequest,
): Promise<AddedSilence> {
  const [views, catalog, { silences }] = await Promise.all([
    readCluster(consul, { datacenter }),
    consul.nodes(),
    readSilences(consul, datacenter),
  ]);
  const nowMs = Date.now();
  const nodes = await Promise.all(request.nodes.map((name) => withNomadName(views, name)));
  const target = targetOf({ ...request, nodes }, views);
  const metaByNode = new Map(catalog.value.map(({ node, nodeMeta }) => [node, nodeMeta]));
  const names = new Set(
    views.flatMap(({ name, state }) =>
      namesNode(target, labelledNode(name, metaByNode.get(name), state?.record)) ? name : [],
    ),
  );
  if (names.size === 0)
    throw new CommandError(
      "unknown-node",
      `There are no ${targetText(target)}. \`consul catalog nodes -detailed\` shows the metadata.`,
    );
  const planned = planSilence(request, { target, names, views, nowMs });
  const document = encodeSilence(planned.silence);
  if (Buffer.byteLength(document) > MAX_SILENCE_BYTES) throw new UsageError("--meta is too long for a silence.");
  const active = silences.filter((silence) => isActive(silence, nowMs));
  const replaced = active.some(({ id }) => id === planned.silence.id);
  if (!replaced && active.length >= MAX_SILENCES)
    throw new CommandError(
      "too-many-silences",
      `There are ${MAX_SILENCES} silences already. Remove some, and cover many nodes at once with --meta or --cluster.`,
    );
  const prefix = silencesPrefix(datacenter);
  await consul.kvPut(prefix + planned.silence.id, document);
  for (const { id } of silences.filter((silence) => !active.includes(silence)))
    if (id !== planned.silence.id) await consul.kvDelete(prefix + id);
  return { replaced, ...planned };
}

function targetOf({ nodes, meta }: SilenceRequest, views: readonly NodeView[]): SilenceTarget {
  if (meta !== undefined) return { meta };
  if (nodes.length === 0) return { cluster: true };
  const [a = "", b] = selectNodes(views, nodes)
    .map(({ name }) => name)
    .sort();
  if (nodes.length === 2 && b === undefined) throw new UsageError(`A link has two different ends, but both are ${a}.`);
  return b === undefined ? { node: a } : { link: [a, b] };
}

interface PlannedPlace {
  target: SilenceTarget;
  /** The target names these nodes. */
  names: ReadonlySet<string>;
  views: readonly NodeView[];
  nowMs: number;
}

/** Takes the kind and the figure from the findings at the place, unless the request has them. Throws UsageError. */
export function planSilence(
  { mode, reason, forMs, ...given }: SilenceRequest,
  { target, names, views, nowMs }: PlannedPlace,
): Omit<AddedSilence, "replaced"> {
  const isHere = (finding: Finding): boolean => coversPlace({ target }, names, finding);
  const before = currentHealthOf({ nodes: views, silent: [], nowMs });
  const flapping = before.faults.flatMap((fault) => fault.flapping ?? []);
  const present = [...before.findings, ...flapping, ...before.silenced].filter(isHere);
  const place = targetText(target);
  // The fault of a link can belong to one of its ends.
  const isNear = ({ nodes, scope }: Finding) => scope === "cluster" || nodes.some((node) => names.has(node));
  const others = before.findings.filter(isNear).slice(0, 3).map(findingSummary).join(" ");
  const hint = others === "" ? "" : ` Found instead: ${others}`;
  const kinds = [...new Set(present.map(({ kind }) => kind))];
  const kind = given.kind ?? (kinds.length === 1 ? kinds[0] : undefined);
  if (kind === undefined)
    throw new UsageError(
      kinds.length === 0
        ? `Missing flag --kind, because there is no fault at ${place} now.${hint}`
        : `Missing flag --kind. There are faults of these kinds at ${place}: ${kinds.join(", ")}.`,
    );
  const unit = figureUnitOf(kind);
  if (unit !== undefined && given.upTo === undefined && !kinds.includes(kind))
    throw new UsageError(
      `Missing flag --up-to, such as --up-to ${UP_TO_EXAMPLES[unit]}, ` +
        `because there is no fault of the kind ${kind} at ${place} now.${hint}`,
    );
  const upTo =
    given.upTo === undefined ? defaultUpTo(present.filter((one) => one.kind === kind)) : parseUpTo(given.upTo, kind);
  const id = silenceId(target, kind);
  const silence = omitUndefined({ id, mode, target, kind, upTo, untilMs: forMs && nowMs + forMs, reason });
  const nodes = views.map((view) =>
    names.has(view.name)
      ? { ...view, silences: [silence, ...(view.silences ?? []).filter((one) => one.id !== id)] }
      : view,
  );
  const after = currentHealthOf({ nodes, silent: [], nowMs });
  return {
    silence,
    covered: after.silenced.filter(
      (finding) => isHere(finding) && (finding.kind === kind || finding.silence === silence),
    ),
    uncovered: after.findings.filter(isNear),
  };
}
