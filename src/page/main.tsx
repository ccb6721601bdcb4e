/**
 * This is the web page's entry point. It shows whether the network is at fault, then which host or link, then the rest.
 */
import { signal } from "@preact/signals";
import { render } from "preact";
import { Days } from "./days.js";
import { Details } from "./details.js";
import { Faults, faults } from "./faults.js";
import { Headline } from "./headline.js";
import { Hosts } from "./hosts.js";
import { Matrix } from "./matrix.js";
import { cluster, listen } from "./state.js";
import { placed, PolicyTrial, Workloads } from "./work.js";

const TABS = { Hosts, Faults, Workloads, "Try a policy": PolicyTrial } as const;
const tab = signal<keyof typeof TABS>("Hosts");

function Tabs() {
  const names = Object.keys(TABS) as (keyof typeof TABS)[];
  const Shown = TABS[tab.value];
  const counts: Partial<Record<keyof typeof TABS, number>> = {
    Hosts: cluster.value?.nodes.length ?? 0,
    Faults: faults.value.length,
    Workloads: placed().length,
  };
  const onKeyDown = ({ key, currentTarget }: KeyboardEvent & { currentTarget: HTMLElement }): void => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (step === undefined) return;
    const next = (names.indexOf(tab.value) + step + names.length) % names.length;
    tab.value = names[next] ?? "Hosts";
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
            aria-selected={tab.value === name}
            aria-controls="panel"
            tabIndex={tab.value === name ? 0 : -1}
            onClick={() => (tab.value = name)}
          >
            {name} {counts[name] !== undefined && <span>{counts[name].toLocaleString("en")}</span>}
          </button>
        ))}
      </div>
      <div role="tabpanel" id="panel" aria-labelledby={tab.value.replaceAll(" ", "-")}>
        <Shown />
      </div>
    </section>
  );
}

function Page() {
  return (
    <>
      <Headline />
      {cluster.value !== undefined && (
        <main>
          <div class="columns">
            <Matrix />
            <Days />
            <Details />
          </div>
          <Tabs />
        </main>
      )}
    </>
  );
}

listen();
render(<Page />, document.body);
