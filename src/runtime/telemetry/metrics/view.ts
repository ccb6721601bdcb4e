/** Declares the metrics of sidecar/view/: faults and findings, this node's reputation, and attestations. */
import type { Registry } from "prom-client";
import type { Finding } from "../../../beacon/diagnosis/findings.js";
import { BASIC_LINK_FAULTS } from "../../../beacon/diagnosis/kinds.js";
import type { LinkFault } from "../../../beacon/records/record.js";
import { ATTESTATION_TYPES, type AttestationType } from "../../../beacon/trust/attestation.js";
import { metricFactories } from "../metric-factories.js";

/** Each scrape calls these functions to get the current faults and findings. */
export interface FaultMetricCallbacks {
  /** Returns this node's links, each with the faults that this node currently reports for it. */
  links: () => { peer: string; found: readonly LinkFault["what"][] }[];
  /**
   * Returns the numbers of down nodes, bad nodes and bad links in the cluster, or undefined while this sidecar does not
   * read the whole cluster.
   */
  cluster: () => Promise<Record<"hosts-down" | "hosts-bad" | "links-bad", number> | undefined>;
  findings: () => Promise<readonly Pick<Finding, "kind" | "scope" | "level" | "nodes">[]>;
  /** Returns the members of the cluster, or none while this sidecar does not read the whole cluster. */
  members: () => Promise<readonly { node: string; isUp: boolean }[]>;
  /** Returns those of the findings that a silence covers. */
  silencedFindings: FaultMetricCallbacks["findings"];
  /** Returns the faults of this node's links that a silence covers. */
  silencedLinks: () => { peer: string; kind: Finding["kind"] }[];
}

export function createViewMetrics(registry: Registry) {
  const { countBy, gauge, scraped, histogram } = metricFactories(registry);
  let faultSources: FaultMetricCallbacks | undefined;
  scraped(
    "hypercore_ibrl_link_fault",
    "1 while this node reports a fault on its link to the peer, and otherwise 0. The label fault is " +
      "no-answer, loss or slow.",
    ["peer", "fault"],
    function () {
      this.reset();
      for (const { peer, found } of faultSources?.links() ?? [])
        for (const fault of BASIC_LINK_FAULTS) this.set({ peer, fault }, found.includes(fault) ? 1 : 0);
    },
  );
  scraped(
    "hypercore_ibrl_faults",
    "Number of problems in the web UI's status line, by kind: nodes that are down (hosts-down), bad nodes " +
      "(hosts-bad) and bad links (links-bad). A sidecar exports this metric only while it reads the whole " +
      "cluster. A placement sidecar and the writer of the incidents always do, and other sidecars do while " +
      "their web UI or a listing is in use.",
    ["kind"],
    async function () {
      const counts = await faultSources?.cluster();
      this.reset();
      for (const [kind, count] of Object.entries(counts ?? {})) this.set({ kind }, count);
    },
  );
  scraped(
    "hypercore_ibrl_member_up",
    "1 for each node whose Consul agent is alive, and 0 for one that is down. A node that has left has no sample. " +
      "A sidecar exports this metric only while it reads the whole cluster.",
    ["node"],
    async function () {
      const members = (await faultSources?.members()) ?? [];
      this.reset();
      for (const { node, isUp } of members) this.set({ node }, isUp ? 1 : 0);
    },
  );
  const findingGauge = (name: string, help: string, source: "findings" | "silencedFindings") =>
    scraped(name, help, ["kind", "scope", "level", "node"], async function () {
      const findings = (await faultSources?.[source]()) ?? [];
      this.reset();
      for (const { kind, scope, level, nodes } of findings)
        for (const node of nodes.length === 0 ? [""] : nodes) this.set({ kind, scope, level, node }, 1);
    });
  findingGauge(
    "hypercore_ibrl_finding",
    "1 for each current finding and each node that the finding names. The label node is empty for a finding " +
      "about the whole cluster.",
    "findings",
  );
  findingGauge(
    "hypercore_ibrl_finding_silenced",
    "1 for each sample of hypercore_ibrl_finding that is silenced or accepted, with the same labels.",
    "silencedFindings",
  );
  scraped(
    "hypercore_ibrl_link_silenced",
    "1 for each silenced or accepted fault of this node's link to the peer, if the link has no other bad fault.",
    ["peer", "kind"],
    function () {
      this.reset();
      for (const labels of faultSources?.silencedLinks() ?? []) this.set(labels, 1);
    },
  );
  const attestations = countBy(
    "hypercore_ibrl_attestations_total",
    "Attestations that this node signed on request, such as for `hypercore trust attest`, by attestation type.",
    "type",
    ATTESTATION_TYPES,
  );
  const attestationTime = histogram(
    "hypercore_ibrl_attestation_seconds",
    "Time that this sidecar took to create and sign a requested attestation.",
  );

  return {
    /** Sets the functions from which each scrape reads the current faults and findings. */
    setFaultSources: (sources: FaultMetricCallbacks) => void (faultSources = sources),
    reputation: gauge(
      "hypercore_ibrl_reputation_ratio",
      "This node's reputation, from 0 to 1, computed from the signed observations of other nodes. There is no " +
        "sample while the reputation is unknown.",
    ),
    reputationObservers: gauge(
      "hypercore_ibrl_reputation_observers",
      "Number of other nodes whose observations this node's reputation is computed from.",
    ),
    attested: (type: AttestationType, elapsedMs: number) => {
      attestations(type);
      attestationTime.observe(elapsedMs / 1_000);
    },
  };
}
