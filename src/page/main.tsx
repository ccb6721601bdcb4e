/** The web page's entry point. It shows whether the network is at fault, then which host or link, then the rest. */
import { render } from "preact";
import type { Tab } from "./address/address.js";
import { followAddress, openTab, useScrollToAddress, view } from "./address/router.js";
import { HistoryCharts } from "./charts/days.js";
import { Details } from "./details.js";
import { Faults } from "./tabs/faults.js";
import { StatusHeader } from "./headline.js";
import { faults, followIncidents } from "./incidents.js";
import { Matrix } from "./map/matrix.js";
import { clusterStatus, Outdated } from "./outdated.js";
import { Nodes } from "./tabs/nodes.js";
import { followNomad } from "./tabs/nomad.js";
import { Placement } from "./tabs/placement/placement.js";
import { cluster, subscribeToState } from "./state.js";
import { Traffic } from "./tabs/traffic.js";
import { PolicyDryRun } from "./tabs/policy.js";
import { workloadCount, Workloads } from "./tabs/work.js";

const TABS = {
  nodes: { label: "Nodes", Content: Nodes },
  faults: { label: "Faults", Content: Faults },
  workloads: { label: "Workloads", Content: Workloads },
  traffic: { label: "Traffic", Content: Traffic },
  placement: { label: "Placement", Content: Placement },
  policy: { label: "Try a policy", Content: PolicyDryRun },
} satisfies Record<Tab, unknown>;

function Tabs() {
  const names = Object.keys(TABS) as Tab[];
  const { tab } = view.value;
  const { Content } = TABS[tab];
  const counts: Partial<Record<Tab, number | undefined>> = {
    nodes: cluster.value?.nodes.length ?? 0,
    faults: faults.value.length,
    workloads: workloadCount(),
  };
  const onKeyDown = ({ key, altKey, currentTarget }: KeyboardEvent & { currentTarget: HTMLElement }): void => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    // With Alt, the arrows are the browser's Back and Forward.
    if (step === undefined || altKey) return;
    const next = (names.indexOf(tab) + step + names.length) % names.length;
    openTab(names[next] ?? tab);
    (currentTarget.children[next] as HTMLElement).focus();
  };
  return (
    <section class="tabs">
      <div role="tablist" aria-label="More" onKeyDown={onKeyDown}>
        {names.map((name) => (
          <button
            key={name}
            id={`tab-${name}`}
            role="tab"
            aria-selected={tab === name}
            aria-controls="panel"
            tabIndex={tab === name ? 0 : -1}
            onClick={() => openTab(name)}
          >
            {TABS[name].label} {counts[name] !== undefined && <span>{counts[name].toLocaleString("en")}</span>}
          </button>
        ))}
      </div>
      <div role="tabpanel" id="panel" aria-labelledby={`tab-${tab}`}>
        <Outdated what="the cluster" status={clusterStatus.value} />
        <Content />
      </div>
    </section>
  );
}

function Main() {
  useScrollToAddress();
  return (
    <main>
      <div class="columns">
        <Matrix />
        <HistoryCharts />
        <Details />
      </div>
      <Tabs />
    </main>
  );
}

function Page() {
  return (
    <>
      <StatusHeader />
      {cluster.value !== undefined && <Main />}
    </>
  );
}

subscribeToState();
followAddress();
followIncidents();
followNomad();
render(<Page />, document.body);
