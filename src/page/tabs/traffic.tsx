/** Shows this month's dearest jobs as bars. It reads only when its tab is opened, because the read covers every node. */
import { formatBytes, pluralize } from "../../cli/terminal/format-values.js";
import {
  assumedJoblessText,
  formatAmount,
  missingEntries,
  missingText,
  ROW_LABELS,
} from "../../cli/usage/usage-notes.js";
import type { MonthSummary } from "../../features/traffic/bill/month-summary.js";
import { Outdated, ReadAt } from "../outdated.js";
import { fetchJson, useResource } from "../requests.js";

type Cost = MonthSummary["total"];

const MAX_MISSING_LINES = 3;
const MAX_NODES_IN_LINE = 5;
/** The server reads one node after the other, which takes minutes in a very large cluster. */
const BILL_TIMEOUT_MS = 300_000;

export function Traffic() {
  const { data, status } = useResource("bill", () =>
    fetchJson<MonthSummary>("/page/bill", { timeoutMs: BILL_TIMEOUT_MS }),
  );
  return (
    <div class="bill wide">
      <Outdated what="this month's traffic" status={status} />
      {data !== undefined && <Month {...data} />}
      <ReadAt status={status} waiting="Reading this month's traffic …" />
    </div>
  );
}

function Month(summary: MonthSummary) {
  const { month, jobs, others, total, rejected } = summary;
  if (jobs.length + others.length + rejected === 0)
    return (
      <p>
        No node has reported traffic this month. To count it, give <code>--traffic-meter nft</code> to{" "}
        <code>hypercore install</code>, or to each sidecar. docs/how-to/report-traffic.md has the steps.
      </p>
    );
  const rows = [
    ...jobs.map((job) => ({
      // A job can be named like one of the other rows.
      label: job.namespace === "default" && !job.job.startsWith("(") ? job.job : `${job.job} (${job.namespace})`,
      isJob: true,
      ...job,
    })),
    ...others.map((other) => ({
      label: ROW_LABELS[other.isRemainder ? "remainder" : "other-jobs"],
      isJob: false,
      ...other,
    })),
  ];
  // Without prices, the bars compare bytes.
  const sizeOf = ({ usd, bytes }: Cost) => (total.usd ? (usd ?? 0) : bytes);
  const largest = Math.max(...rows.map(sizeOf)) || 1;
  const monthName = new Date(month).toLocaleString("en", { month: "long", timeZone: "UTC" });
  return (
    <>
      <h3>
        {monthName} so far: {total.usd !== null && `${amountText(total)} for `}
        {formatBytes(total.bytes)}
      </h3>
      <table>
        <thead>
          <tr>
            <th>Job</th>
            <th class="number">Amount</th>
            <th class="number">Traffic</th>
            <td />
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={row.label} class={row.isJob ? "" : "quiet"}>
              <td>{row.label}</td>
              <td class="number">{amountText(row)}</td>
              <td class="number">{formatBytes(row.bytes)}</td>
              <td>
                <div class="bar" style={{ width: `${(100 * sizeOf(row)) / largest}%` }} />
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      <Notes {...summary} />
    </>
  );
}

function Notes({ jobs, others, total, missing, assumedJobless, rejected }: MonthSummary) {
  // The time before a node's first report, or after it has left, does not make a bill incomplete.
  const entries = total.incomplete ? missingEntries(missing) : [];
  return (
    <div class="quiet">
      <p>
        {others.some(({ isRemainder }) => isRemainder) && "The remainder is traffic that belongs to no job. "}
        {[total, ...jobs, ...others].some(({ incomplete }) => incomplete) && "An amount with + is incomplete. "}
        {total.hasUnsetPrice &&
          "Some traffic has no price set, and * marks an amount that includes the default price. "}
        <code>hypercore cluster usage --since this-month --by job</code> has the details.
      </p>
      {entries.slice(0, MAX_MISSING_LINES).map((entry, i) => (
        <p key={i}>Missing: {missingText(entry, MAX_NODES_IN_LINE)}</p>
      ))}
      {entries.length > MAX_MISSING_LINES && <p>Missing: {entries.length - MAX_MISSING_LINES} more.</p>}
      {assumedJobless.length > 0 && <p>Left out: {assumedJoblessText(assumedJobless, MAX_NODES_IN_LINE)}</p>}
      {rejected > 0 && <p class="bad">{pluralize(rejected, "report")} failed verification.</p>}
    </div>
  );
}

function amountText({ usd, hasUnsetPrice, incomplete }: Cost): string {
  return usd === null ? "no price" : `${formatAmount(usd)}${hasUnsetPrice ? "*" : ""}${incomplete ? "+" : ""}`;
}
