/**
 * Lists the fields of a policy file. The parser, the types, schemas/policy.schema.json and the tables in
 * docs/reference/policy-fields.md are derived from this list. VERSION_1 is the format of Vistara Hypercore, which has
 * no `version` field. Packet loss is in percent, as in that format. rules.ts and scoring.ts apply the fields to nodes.
 */
import { NAME_RULE } from "../../beacon/records/fields.js";
import { choice, type FieldsOf, flag, list, number, object, required, text } from "./field-spec.js";
import { LIMIT_NAMES } from "./values.js";

const ms = (help: string) => number("milliseconds", help);
const percent = (help: string) => number("percent", help, { max: 100 });
const ratio = (help: string) => number("a score", help, { max: 1 });
const count = (help: string, range?: { min?: number; max: number }) =>
  number("a count", help, { whole: true, ...range });
const seconds = (help: string) => number("seconds", help, { max: 86_400 });
const weight = (of: string) => number("a weight", `Weight of ${of}.`, { max: 1_000_000 });
const handling = (of: string) => choice(`If ${of} unknown.`, ["reject", "neutral"]);
const range = (what: string, unit: string) =>
  object(`Values of ${what} that score 1 and 0. Default: those of the best and the worst candidate.`, {
    best: required(number(unit, "This value and better ones score 1.")),
    worst: required(number(unit, "This value and worse ones score 0.")),
  });
const consulName = (help: string) =>
  text(help, { max: 128, pattern: NAME_RULE, means: "a Consul name: letters, digits, . _ -" });

type TextLimits = Parameters<typeof text>[1];
const name = (limits: TextLimits) => required(text("Name of the policy.", limits));
const description = (max: number) => text("What the policy is for.", { min: 0, max });
const capabilities = (limits: TextLimits) => list("The node must have all of them.", 64, text("A capability.", limits));
const mode = required(
  choice("If a node breaks a rule: enforce never chooses it, permissive ranks it after all others.", [
    "enforce",
    "permissive",
  ]),
);
const jobs = list(
  "Jobs whose allocations count. Default: the workload's own job.",
  16,
  text("A job.", {
    max: 128,
    pattern: /^[^*\s]{1,127}\*?$/,
    means: 'a Nomad job ID, or its beginning followed by *, such as "web-*"',
  }),
);
const max_latency_ms = ms("Highest host latency.");
const max_packet_loss = percent("Highest packet loss.");
const max_queue_depth = count("Longest queue.");
const max_price_per_gb = number("US dollars for 10^9 bytes", "Highest price.");
const min_reputation_score = ratio("Lowest reputation.");

/** In a version 1 file, a limit of zero means no limit. If all weights are zero, each counts as 0.25. */
export const VERSION_1 = {
  name: name({ max: 1_024 }),
  description: description(65_536),
  mode,
  rules: object("Limits, inclusive. Absent or zero means no limit.", {
    required_capabilities: { ...capabilities({ max: 128 }), repeats: true },
    max_latency_ms,
    max_price_per_gb,
    min_reputation_score,
    max_queue_depth,
    max_packet_loss,
    max_jitter_ms: ms("Highest jitter."),
    prefer_low_latency: flag("If scores are equal, the lower latency comes first."),
    prefer_low_price: flag("If scores are equal, the lower price comes first."),
    prefer_high_reputation: flag("If scores are equal, the higher reputation comes first."),
  }),
  scoring: object("Weights of Vistara Hypercore's formula.", {
    latency_weight: weight("max(0, 1 - latency_ms/200)"),
    price_weight: weight("max(0, 1 - price)"),
    reputation_weight: weight("the reputation"),
    queue_weight: weight("max(0, 1 - queue/100)"),
  }),
};

/** The field `move` can list these rules. It cannot list required_capabilities, which always applies. */
const RANKING_RULES = [...LIMIT_NAMES, "budget", "links", "anti_affinity", "spread"] as const;

const PREFERENCES = [
  "low_latency",
  "low_price",
  "high_reputation",
  "low_jitter",
  "low_loss",
  "short_queue",
  "more_bandwidth",
  "near_link",
  "few_copies",
] as const;

export const VERSION_2 = {
  $schema: text("Location of the JSON Schema, for editors.", { max: 1_024 }),
  version: required(number("the version of the file", "Must be 2.", { min: 2, max: 2, whole: true })),
  // The name is restricted because it becomes part of a KV key.
  name: name({
    max: 64,
    pattern: /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/,
    means: "a name of 1 to 64 letters, digits, . _ -",
  }),
  description: description(1_024),
  tags: list("Shown with the policy if it is the cluster's.", 16, text("A tag.", { max: 64 })),
  mode,
  verified_only: flag(
    "Choose only nodes whose signed record was verified. Default: true in enforce, false in permissive.",
  ),
  federated: choice(
    "Nodes of other clusters, from the federation: refuse never chooses them (the default), use treats them as verified.",
    ["refuse", "use"],
  ),
  disputed: choice(
    "If the two hosts of a link contradict each other: reject breaks the link rule, " +
      "unknown treats the link as unknown (the default), accept uses the worse measurement.",
    ["reject", "unknown", "accept"],
  ),
  reputation: choice("Which reputation counts: observed by others (the default), or declared by the node itself.", [
    "observed",
    "declared",
  ]),
  unknown: object(
    "If a value is unknown: reject breaks the rule and scores 0 (the default in enforce; not for the reputation, " +
      "as long as no node can have one), neutral passes the rule and scores 0.5 (the default in permissive).",
    {
      latency: handling("the latency is"),
      jitter: handling("the jitter is"),
      packet_loss: handling("the packet loss is"),
      queue_depth: handling("the queue is"),
      price: handling("the price is"),
      reputation: handling("the reputation is"),
      bandwidth: handling("the free bandwidth is"),
      capabilities: handling("the capabilities are"),
      link: handling("a link is"),
      workloads: handling("the node's workloads are"),
    },
  ),
  traffic: list(
    "Where the workload's traffic goes, for nodes whose price depends on that. Default: each node's price without a destination.",
    8,
    {
      ...object("A part of the traffic.", {
        to: choice("Out of the cluster.", ["internet", "other-datacenter"]),
        service: consulName("A Consul service; its cheapest node counts."),
        node: consulName("A Consul node."),
        share: required(
          number("a share", "Of the traffic, compared with the other parts.", { above: true, max: 1_000_000 }),
        ),
      }),
      oneOf: ["to", "service", "node"],
    },
  ),
  rules: object("Limits, inclusive. Absent means no limit.", {
    required_capabilities: capabilities({
      max: 32,
      pattern: /^[a-z0-9][a-z0-9._-]{0,31}$/,
      means: 'a capability\'s name, such as "vm": lower-case letters, digits, . _ -',
    }),
    max_latency_ms,
    max_jitter_ms: ms("Highest host jitter."),
    max_packet_loss,
    max_queue_depth,
    max_price_per_gb,
    min_reputation_score,
    min_bandwidth_mbit: number(
      "Mbit/s",
      "Lowest free bandwidth for outgoing traffic. It counts when a workload is placed, not while it runs.",
    ),
    max_disputed_links: count("How many of the node's links may be disputed."),
    budget: object("Limit for the price of the expected traffic.", {
      expected_gb: required(number("10^9 bytes", "Traffic that the workload will send.", { above: true, max: 1e9 })),
      max_usd: required(number("US dollars", "Highest cost of this traffic.", { max: 1e9 })),
    }),
    links: list("Choose nodes near other nodes or services.", 8, {
      ...object("The link to a node, or to the nearest node of a service.", {
        node: consulName("A Consul node."),
        service: consulName("A Consul service; its nearest node counts."),
        max_latency_ms: ms("Highest round trip (p50)."),
        max_packet_loss: percent("Highest loss of round trips."),
      }),
      oneOf: ["node", "service"],
    }),
    anti_affinity: object("Do not choose a node or datacenter where one of these jobs runs already.", {
      by: choice("What is avoided: the same node, or the same datacenter. Default: node.", ["node", "datacenter"]),
      jobs,
    }),
    spread: object("Spread copies over groups of nodes.", {
      by: required(
        choice("A group is a node, a datacenter, or the nodes within nearer_than_ms of each other.", [
          "node",
          "datacenter",
          "link",
        ]),
      ),
      nearer_than_ms: number("milliseconds", 'Only with by: "link". Nodes nearer than this are one group.', {
        above: true,
      }),
      max: count("How many copies may already run in the group. Absent: no limit, the number only affects the score.", {
        max: 10_000,
      }),
      jobs,
    }),
  }),
  scoring: object(
    "The score is the weighted mean of the terms, 0 to 1. Without any weight, latency, price, reputation and queue have 0.25 each.",
    {
      latency_weight: weight("low latency"),
      price_weight: weight("a low price"),
      reputation_weight: weight("high reputation"),
      queue_weight: weight("a short queue"),
      jitter_weight: weight("low jitter"),
      loss_weight: weight("low loss"),
      link_weight: weight("low latency to the farthest target in rules.links"),
      spread_weight: weight("few copies in the group (rules.spread)"),
      bandwidth_weight: weight("much free bandwidth"),
      ranges: object("Fixed scales for the terms. Without one, a term is scaled over the candidates.", {
        latency_ms: range("latency", "milliseconds"),
        price_per_gb: range("price", "US dollars for 10^9 bytes"),
        reputation: range("reputation", "a score"),
        queue_depth: range("queue depth", "a count"),
        jitter_ms: range("jitter", "milliseconds"),
        packet_loss: range("packet loss", "percent"),
        link_ms: range("link latency", "milliseconds"),
        copies: range("copies in the group", "a count"),
        bandwidth_mbit: range("free bandwidth", "Mbit/s"),
      }),
      prefer: list(
        "Order of nodes with equal scores: the first preference in which they clearly differ decides. Unknown values come last.",
        PREFERENCES.length,
        choice("A preference.", PREFERENCES),
      ),
      decimals: count(
        "How exactly scores are compared. Those within 0.01 of the best one are equal with 2, those within 0.001 with 3. " +
          "Default: those within 0.02.",
        { max: 6 },
      ),
    },
  ),
  move: list(
    "Rules that a node must also satisfy if a workload moves there after a failure. " +
      "The other rules then only order the nodes, so that the workload runs again. Default: none.",
    RANKING_RULES.length,
    choice("A field of rules.", RANKING_RULES),
  ),
  grace_s: seconds("In enforce: how long a node may break a rule before its running workloads are moved. Default: 60."),
  rebalance: object("When a running workload may move to a better node. Absent: never.", {
    min_gain: required(ratio("How much better another node must score.")),
    hold_s: seconds("How long it must have been better without interruption. Default: 300."),
    cooldown_s: seconds("Shortest time between two moves of one workload. Default: 3600."),
    max_parallel: count("How many workloads may be on the move at the same time. Default: 1.", { min: 1, max: 1_000 }),
    min_saving_usd: number(
      "US dollars",
      "How much less rules.budget.expected_gb must cost there. Absent: no saving is required.",
    ),
    dry_run: flag("The placement leader only logs what it would move. Default: true."),
  }),
};

export type FileV1 = FieldsOf<typeof VERSION_1>;
export type FileV2 = FieldsOf<typeof VERSION_2>;
/** Names a kind of value for which a policy's `unknown` object can set the handling. */
export type UnknownValueKind = keyof typeof VERSION_2.unknown.fields;
