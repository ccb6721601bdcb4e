/** Lists the last day's faults as `hypercore cluster faults` does. A click on one zooms the charts to its time. */
import { computed } from "@preact/signals";
import { listFaults, type ListedFault } from "../cli/views/nodes/fault-list.js";
import { detailsTarget, cluster, chartPeriod } from "./state.js";
import { clockText } from "./words.js";

export const faults = computed(() => (cluster.value === undefined ? [] : listFaults(cluster.value.verdict)));

function zoomToFault(fault: ListedFault): void {
  detailsTarget.value = undefined;
  chartPeriod.value = fault;
  // The charts can be hidden until the next render. Focusing them also scrolls them into view.
  setTimeout(() => document.getElementById("days")?.focus());
}

export function Faults() {
  const { atMs = 0 } = cluster.value ?? {};
  if (faults.value.length === 0) return <p class="none">No fault in the last 24 hours.</p>;
  return (
    <ul class="faults">
      {faults.value.map((fault) => {
        const { kind, nodes, level, sinceMs, untilMs, text, worst } = fault;
        return (
          <li key={`${kind} ${nodes.join()} ${sinceMs}`} class={untilMs === null ? `lasts-${level}` : ""}>
            <span class="when">
              {sinceMs === null ? "unknown" : clockText(sinceMs, atMs)} to{" "}
              {untilMs === null ? "now" : `${clockText(untilMs, atMs)} UTC`}
            </span>
            <span class="level">{level}</span>
            <button onClick={() => zoomToFault(fault)}>{text}</button>
            <span class="quiet">{worst}</span>
          </li>
        );
      })}
    </ul>
  );
}
