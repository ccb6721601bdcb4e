/**
 * Lists the fields of a policy file. The parser, the types, schemas/policy.schema.json and the tables in
 * docs/reference/policy-fields.md are derived from this list. Version 1 is the format of Vistara Hypercore, which has
 * no `version` field. Packet loss is in percent, as in that format. rules.ts and scoring.ts apply the fields to nodes.
 */
import { NAME_RULE } from "../../base/fields.js";
import { choice, type ParsedFields, flag, list, number, object, required, text } from "./field-spec.js";
import { NOMAD_NAMESPACE_RULE, SERVICE_TAG_RULE } from "./service-selector.js";
import { MAX_SUBNETS, SUBNET_RULE } from "./subnets.js";
import { LIMIT_NAMES } from "./values.js";

/**
 * These options are tags because earlier releases refuse a policy with an unknown field, and their placement leader
 * could then not move a workload off a failed node. docs/reference/policy-fields.md says what each one does.
 */
export const RANK_BY_DATACENTER_TAG = "ibrl:rank-by-datacenter";
export const PRICE_BY_RATIO_TAG = "ibrl:price-by-ratio";
export const UNSET_PRICE_AS_HIGHEST_TAG = "ibrl:unset-price-as-highest";
/** Unlike the field `traffic`, this tag changes only the score, and so not what a cluster policy's cap refuses. */
export const INTERNET_PRICE_TAG = "ibrl:internet-price";
export const PREFER_UPTIME_TAG = "ibrl:prefer-uptime";
export const PREFER_ZONE_TAG = "ibrl:prefer-zone";
export const ONE_HOST_TAG = "ibrl:one-host";
export const SEVERAL_HOSTS_TAG = "ibrl:several-hosts";

const millisecondsField = (help: string) => number("milliseconds", help);
const percentField = (help: string) => number("percent", help, { max: 100 });
const ratioField = (help: string) => number("a score", help, { max: 1 });
const countField = (help: string, range?: { min?: number; max: number }) =>
  number("a count", help, { whole: true, ...range });
const secondsField = (help: string) => number("seconds", help, { max: 86_400 });
const weightField = (of: string) => number("a weight", `Weight of ${of} in the score.`, { max: 1_000_000 });
const missingValueHandlingField = (of: string) => choice(`What happens if ${of} unknown.`, ["reject", "neutral"]);
const scoreRangeField = (what: string, unit: string) =>
  object(`Fixed scale for ${what}. By default, the scale runs from the best candidate to the worst.`, {
    best: required(number(unit, "This value and better ones score 1.")),
    worst: required(number(unit, "This value and worse ones score 0.")),
  });
const consulName = (help: string) =>
  text(help, { max: 128, pattern: NAME_RULE, means: "a Consul name: letters, digits, . _ -" });
const serviceFields = {
  tag: text("Only instances with this tag count.", {
    max: 128,
    pattern: SERVICE_TAG_RULE,
    means: "a tag: letters, digits, . _ - : = /",
  }),
  provider: choice("Registry of the service. Default: consul.", ["consul", "nomad"]),
  namespace: text("Nomad namespace of the service. Default: default.", {
    max: 128,
    pattern: NOMAD_NAMESPACE_RULE,
    means: "a name: letters, digits, -",
  }),
  subnets: list(
    "Zone of each subnet. With this field, service is a DNS name, which the placement leader resolves.",
    MAX_SUBNETS,
    text("A subnet.", { max: 128, pattern: SUBNET_RULE, means: "ZONE=CIDR" }),
  ),
};

type TextLimits = Parameters<typeof text>[1];
const name = (limits: TextLimits) => required(text("Name of the policy.", limits));
const description = (max: number) => text("What the policy is for.", { min: 0, max });
const capabilities = (limits: TextLimits) =>
  list("The node must have all of these capabilities.", 64, text("A capability.", limits));
const mode = required(
  choice(
    "With permissive, a node that breaks a rule ranks after all others. With enforce, a spawn does not choose it. " +
      "In a failover, however, only the required capabilities and the limits in the field move exclude nodes. " +
      "Your own Nomad job can run on a node that breaks a rule, unless you use policy render --hard.",
    ["enforce", "permissive"],
  ),
);
const jobs = list(
  "Nomad jobs whose allocations the rule counts. Default: the workload's own job.",
  16,
  text("A job.", {
    max: 128,
    pattern: /^[^*\s]{1,127}\*?$/,
    means: 'a Nomad job ID, or a prefix followed by *, such as "web-*"',
  }),
);
const max_latency_ms = millisecondsField("Maximum latency of the node.");
const max_packet_loss = percentField("Maximum packet loss of the node.");
const max_queue_depth = countField("Maximum queue depth of the node.");
const max_price_per_gb = number("US dollars for 10^9 bytes", "Maximum price of the node's traffic, sent or received.");
const min_reputation_score = ratioField("Minimum reputation of the node.");

/** In a version 1 file, a limit of zero means no limit. If all weights are zero, each counts as 0.25. */
export const VERSION_1_FIELDS = {
  name: name({ max: 1_024 }),
  description: description(65_536),
  mode,
  rules: object(
    "Limits that a node must meet. A value equal to the limit passes. An absent or zero limit does not apply.",
    {
      required_capabilities: { ...capabilities({ max: 128 }), repeats: true },
      max_latency_ms,
      max_price_per_gb,
      min_reputation_score,
      max_queue_depth,
      max_packet_loss,
      max_jitter_ms: millisecondsField("Maximum jitter of the node."),
      prefer_low_latency: flag("If scores are equal, the node with the lower latency comes first."),
      prefer_low_price: flag("If scores are equal, the node with the lower price comes first."),
      prefer_high_reputation: flag("If scores are equal, the node with the higher reputation comes first."),
    },
  ),
  scoring: object("The score is the weighted sum of four terms, as in Vistara Hypercore.", {
    latency_weight: weightField("max(0, 1 - latency_ms/200)"),
    price_weight: weightField("max(0, 1 - price)"),
    reputation_weight: weightField("the reputation"),
    queue_weight: weightField("max(0, 1 - queue/100)"),
  }),
};

/**
 * A policy's `move` field can list these rules, so that they still exclude nodes during a failover.
 * required_capabilities is not among them, because it always applies.
 */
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

export const VERSION_2_FIELDS = {
  $schema: text("Location of the JSON Schema, for editors.", { max: 1_024 }),
  version: required(number("the version of the file", "Must be 2.", { min: 2, max: 2, whole: true })),
  // The name is restricted because it becomes part of a KV key.
  name: name({
    max: 64,
    pattern: /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/,
    means: "a name of 1 to 64 letters, digits, . _ -",
  }),
  description: description(1_024),
  tags: list(
    'Labels that are shown with the cluster policy. Tags that begin with "ibrl:" also change how nodes are ranked. ' +
      "The section Tags in docs/reference/policy-fields.md lists them.",
    16,
    text("A tag.", { max: 64 }),
  ),
  mode,
  verified_only: flag(
    "If true, a node must have a verified signed record. Default: true in enforce mode, false in permissive mode.",
  ),
  federated: choice(
    "How to treat federated nodes of other clusters. With refuse (the default), they count as untrusted. With use, they count as verified.",
    ["refuse", "use"],
  ),
  disputed: choice(
    "What happens if the two nodes of a link contradict each other. With reject, the link rule is broken. " +
      "With unknown (the default), the link counts as unknown. With accept, the worse measurement is used.",
    ["reject", "unknown", "accept"],
  ),
  reputation: choice(
    "Which reputation is used: the one that other nodes observed (the default), or the one that the node declared.",
    ["observed", "declared"],
  ),
  unknown: object(
    "What happens if a value is unknown. With reject, it breaks its rule and scores 0. With neutral, it passes and scores 0.5. " +
      "Default: reject in enforce mode, neutral in permissive mode. " +
      "The default for the reputation is neutral while the cluster is too small or too young to have reputations.",
    {
      latency: missingValueHandlingField("the latency is"),
      jitter: missingValueHandlingField("the jitter is"),
      packet_loss: missingValueHandlingField("the packet loss is"),
      queue_depth: missingValueHandlingField("the queue depth is"),
      price: missingValueHandlingField("the price is"),
      reputation: missingValueHandlingField("the reputation is"),
      bandwidth: missingValueHandlingField("the free bandwidth is"),
      capabilities: missingValueHandlingField("the capabilities are"),
      link: missingValueHandlingField("a link is"),
      workloads: missingValueHandlingField("the node's workloads are"),
    },
  ),
  traffic: list(
    "Destinations of the workload's traffic, for nodes whose price depends on the destination. " +
      "By default, each node's base price is used.",
    8,
    {
      ...object("One destination and its share of the traffic.", {
        to: choice("A destination outside the datacenter.", ["internet", "other-datacenter"]),
        service: consulName("A service as the destination. Its cheapest instance is used."),
        ...serviceFields,
        node: consulName("A Consul node as the destination."),
        share: required(
          number("a share", "This destination's share of the traffic, relative to the other entries.", {
            above: true,
            max: 1_000_000,
          }),
        ),
      }),
      oneOf: ["to", "service", "node"],
    },
  ),
  rules: object("Limits that a node must meet. A value equal to the limit passes. An absent limit does not apply.", {
    required_capabilities: capabilities({
      max: 32,
      pattern: /^[a-z0-9][a-z0-9._-]{0,31}$/,
      means: 'a capability\'s name, such as "vm": lower-case letters, digits, . _ -',
    }),
    max_latency_ms,
    max_jitter_ms: millisecondsField("Maximum jitter of the node."),
    max_packet_loss,
    max_queue_depth,
    max_price_per_gb,
    min_reputation_score,
    min_bandwidth_mbit: number(
      "Mbit/s",
      "Minimum free bandwidth for outgoing traffic. It is checked when a workload is placed, not while it runs.",
    ),
    max_disputed_links: countField("Maximum number of the node's links that are disputed."),
    budget: object("Limits the cost of the workload's expected traffic at the node's price.", {
      expected_gb: required(
        number("10^9 bytes", "Amount of traffic that the workload will send and receive.", { above: true, max: 1e9 }),
      ),
      max_usd: required(number("US dollars", "Maximum cost of this traffic.", { max: 1e9 })),
    }),
    links: list("Limits for the node's links to other nodes or services, to keep the workload near them.", 8, {
      ...object("The link to a node, or to the nearest node of a service.", {
        node: consulName("The Consul node at the other end of the link."),
        service: consulName("The service at the other end of the link. Its nearest instance is used."),
        ...serviceFields,
        max_latency_ms: millisecondsField("Maximum median round-trip time of the link."),
        max_packet_loss: percentField("Maximum round-trip packet loss of the link."),
      }),
      oneOf: ["node", "service"],
    }),
    anti_affinity: object("Avoids a node or datacenter that already runs one of the listed jobs.", {
      by: choice("Whether to avoid the same node or the same datacenter. Default: node.", ["node", "datacenter"]),
      jobs,
    }),
    spread: object("Spreads a job's allocations over groups of nodes.", {
      by: required(
        choice("A group is a node, a datacenter, or the nodes within nearer_than_ms of each other.", [
          "node",
          "datacenter",
          "link",
        ]),
      ),
      nearer_than_ms: number(
        "milliseconds",
        'This field needs by: "link". Nodes with a lower latency to each other form one group.',
        {
          above: true,
        },
      ),
      max: countField(
        "Maximum number of allocations that already run in the group. Without this field, their number affects only the score.",
        {
          max: 10_000,
        },
      ),
      jobs,
    }),
  }),
  scoring: object(
    "The score is the weighted mean of the terms, from 0 to 1. If no weight is set, latency, price, reputation and queue each get 0.25.",
    {
      latency_weight: weightField("low latency"),
      price_weight: weightField("a low price"),
      reputation_weight: weightField("high reputation"),
      queue_weight: weightField("a short queue"),
      jitter_weight: weightField("low jitter"),
      loss_weight: weightField("low loss"),
      link_weight: weightField("low latency to the farthest target in rules.links"),
      spread_weight: weightField("few allocations in the group (rules.spread)"),
      bandwidth_weight: weightField("high free bandwidth"),
      ranges: object(
        "Fixed scales for the terms. A term without one is scaled over the candidates, " +
          "with a minimum range so that negligible differences do not affect the ranking.",
        {
          latency_ms: scoreRangeField("latency", "milliseconds"),
          price_per_gb: scoreRangeField("price", "US dollars for 10^9 bytes"),
          reputation: scoreRangeField("reputation", "a score"),
          queue_depth: scoreRangeField("queue depth", "a count"),
          jitter_ms: scoreRangeField("jitter", "milliseconds"),
          packet_loss: scoreRangeField("packet loss", "percent"),
          link_ms: scoreRangeField("link latency", "milliseconds"),
          copies: scoreRangeField("allocations in the group", "a count"),
          bandwidth_mbit: scoreRangeField("free bandwidth", "Mbit/s"),
        },
      ),
      prefer: list(
        "Tie-breakers for nodes with equal scores. The first preference in which they clearly differ decides. Unknown values come last.",
        PREFERENCES.length,
        choice("A preference.", PREFERENCES),
      ),
      decimals: countField(
        "Precision for comparing scores. With 2, scores within 0.01 of the best one are equal. With 3, the tolerance is 0.001. " +
          "The default tolerance is 0.02.",
        { max: 6 },
      ),
    },
  ),
  move: list(
    "Rules that still exclude nodes when a workload moves after a failure. " +
      "The other limits then only order the nodes, so that the workload can run again. Default: none.",
    RANKING_RULES.length,
    choice("A field of rules.", RANKING_RULES),
  ),
  grace_s: secondsField(
    "In enforce mode, workloads are moved off a node after it has broken a rule for this time. Default: 60.",
  ),
  rebalance: object(
    "Conditions for moving a running workload to a better node. Without this object, workloads are not rebalanced.",
    {
      min_gain: required(ratioField("Minimum amount by which the other node must score higher.")),
      hold_s: secondsField("How long the other node must score higher without interruption. Default: 300."),
      cooldown_s: secondsField(
        "Minimum time from a workload's start or last move until it is rebalanced. Default: 3600.",
      ),
      max_parallel: countField("Maximum number of workloads that move at the same time. Default: 1.", {
        min: 1,
        max: 1_000,
      }),
      min_saving_usd: number(
        "US dollars",
        "Minimum amount that a move must save, for the traffic volume that rules.budget.expected_gb states. " +
          "By default, no saving is required.",
      ),
      dry_run: flag("If true, the placement leader only logs the moves that it would make. Default: true."),
    },
  ),
};

export type FileV1 = ParsedFields<typeof VERSION_1_FIELDS>;
export type FileV2 = ParsedFields<typeof VERSION_2_FIELDS>;
/** Names a kind of node value, such as `latency`, for which a policy can say what happens if the value is missing. */
export type MissingValueKind = keyof typeof VERSION_2_FIELDS.unknown.fields;
