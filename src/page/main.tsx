/** The web page's entry point. It shows whether the network is at fault, then which host or link, then the rest. */
import { render } from "preact";
import { HistoryCharts } from "./days.js";
import { Details } from "./details.js";
import { Faults } from "./tabs/faults.js";
import { StatusHeader } from "./headline.js";
import { faults, followIncidents } from "./incidents.js";
import { Matrix } from "./map/matrix.js";
import { Nodes } from "./tabs/nodes.js";
import { followNomad } from "./tabs/nomad.js";
import { followPlacementAddress, Placement } from "./tabs/placement/placement.js";
import { activeTab, cluster, subscribeToState } from "./state.js";
import { Traffic } from "./tabs/traffic.js";
import { PolicyDryRun } from "./tabs/policy.js";
import { workloadCount, Workloads } from "./tabs/work.js";

const TABS = { Nodes, Faults, Workloads, Traffic, Placement, "Try a policy": PolicyDryRun } as const;

function Tabs() {
  const names = Object.keys(TABS) as (keyof typeof TABS)[];
  const Shown = TABS[activeTab.value];
  const counts: Partial<Record<keyof typeof TABS, number>> = {
    Nodes: cluster.value?.nodes.length ?? 0,
    Faults: faults.value.length,
    Workloads: workloadCount(),
  };
  const onKeyDown = ({ key, currentTarget }: KeyboardEvent & { currentTarget: HTMLElement }): void => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (step === undefined) return;
    const next = (names.indexOf(activeTab.value) + step + names.length) % names.length;
    activeTab.value = names[next] ?? "Nodes";
    (currentTarget.children[next] as HTMLElement).focus();
  };
  return (
    <section class="tabs">
      <div role="tablist" aria-label="More" onKeyDown={onKeyDown}>
        {names.map((name) => (
          <button
            key={name}
            id={name.replaceAll(" ", "-")}
            role="tab"
            aria-selected={activeTab.value === name}
            aria-controls="panel"
            tabIndex={activeTab.value === name ? 0 : -1}
            onClick={() => (activeTab.value = name)}
          >
            {name} {counts[name] !== undefined && <span>{counts[name].toLocaleString("en")}</span>}
          </button>
        ))}
      </div>
      <div role="tabpanel" id="panel" aria-labelledby={activeTab.value.replaceAll(" ", "-")}>
        <Shown />
      </div>
    </section>
  );
}

function Page() {
  return (
    <>
      <StatusHeader />
      {cluster.value !== undefined && (
        <main>
          <div class="columns">
            <Matrix />
            <HistoryCharts />
            <Details />
          </div>
          <Tabs />
        </main>
      )}
    </>
  );
}

subscribeToState();
followIncidents();
followNomad();
followPlacementAddress();
render(<Page />, document.body);
