/** Shows the tables of jobs and of moves. On a phone, the style sheet folds each row into a few lines. */
import { signal } from "@preact/signals";
import { Fragment } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { formatDatedUtcTime } from "../../../base/text/time-text.js";
import type { PageMove, PageRow } from "../../../features/steering/api/placement/fields.js";
import {
  BALANCE_WORDS,
  isBlocked,
  isRemarkable,
  nearnessText,
  placesText,
  stateText,
} from "../../../features/steering/explain/row/words.js";
import { openTab } from "../../address/router.js";
import { cluster } from "../../state.js";
import { Sentence } from "../../words.js";
import { matches, usePages } from "../lists.js";

/** The rows that need a person come first, so a few are enough to keep both tables in sight. */
const FIRST_ROWS = 10;

/** True from a click on the link to the moves until their table is in sight. */
const wantsMoves = signal(false);

function cellsOf({ label, places, balance, nearness, state }: PageRow) {
  return {
    label,
    places: places === null ? "unknown" : placesText(places, ": "),
    balance: balance === null ? "" : BALANCE_WORDS[balance],
    nearness: nearness === null ? "" : nearnessText(nearness),
    state: state === null ? "unknown" : stateText(state, cluster.value?.atMs ?? 0),
  };
}

export function matchingRows(rows: readonly PageRow[], filter: string): PageRow[] {
  return rows.filter((row) => matches(filter, Object.values(cellsOf(row))));
}

export function JobTable({ found, total }: { found: readonly PageRow[]; total: number }) {
  const { rows, more } = usePages(found, FIRST_ROWS);
  const hasNearness = found.some(({ nearness }) => nearness !== null);
  return (
    <section aria-labelledby="jobs">
      <Heading id="jobs" text="Jobs" found={found.length} total={total} />
      {rows.length > 0 && (
        <table class="rows jobs">
          <thead>
            <tr>
              <th>job</th>
              <th>runs in</th>
              <th>balance</th>
              {hasNearness && <th>nearness</th>}
              <th>IBRL</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => {
              const { label, places, balance, nearness, state } = cellsOf(row);
              const remedy = row.state?.reason?.text;
              return (
                <Fragment key={`${label} ${row.policy}`}>
                  <tr>
                    <td>{label}</td>
                    <td>{places}</td>
                    <td class={isRemarkable(row.balance) ? "degraded" : ""}>{balance}</td>
                    {hasNearness && <td>{nearness}</td>}
                    <td class={isBlocked(row.state) ? "bad" : row.state?.code === "idle" ? "quiet" : ""}>{state}</td>
                  </tr>
                  {remedy && (
                    <tr class="remedy">
                      <td colSpan={hasNearness ? 5 : 4}>
                        <Sentence text={remedy} />
                      </td>
                    </tr>
                  )}
                </Fragment>
              );
            })}
          </tbody>
        </table>
      )}
      {more}
    </section>
  );
}

export function MoveTable({ moves, filter }: { moves: readonly PageMove[]; filter: string }) {
  const timeText = (atMs: number) => formatDatedUtcTime(atMs, cluster.value?.atMs ?? atMs);
  const found = moves.filter(({ atMs, label, from, to, reason, outcome }) =>
    matches(filter, [timeText(atMs), label, from, to, reason, outcome]),
  );
  const { rows, more } = usePages(found, FIRST_ROWS);
  const section = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    if (wantsMoves.peek()) section.current?.scrollIntoView();
    wantsMoves.value = false;
  }, []);
  return (
    <section aria-labelledby="moves" ref={section}>
      <Heading id="moves" text="Moves" found={found.length} total={moves.length} />
      {moves.length === 0 && <p class="none">No move is recorded.</p>}
      {rows.length > 0 && (
        <table class="rows moves">
          <thead>
            <tr>
              <th>time (UTC)</th>
              <th>job</th>
              <th>from</th>
              <th>to</th>
              <th>reason</th>
              <th>outcome</th>
            </tr>
          </thead>
          <tbody>
            {rows.map(({ atMs, label, from, to, reason, outcome, look }) => (
              <tr key={`${atMs} ${label}`} class={look === "event" ? look : ""}>
                <td>{timeText(atMs)}</td>
                <td>{label}</td>
                <td>{from}</td>
                <td>{to}</td>
                <td>{reason}</td>
                <td class={look}>{outcome}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {more}
    </section>
  );
}

function Heading({ id, text, found, total }: { id: string; text: string; found: number; total: number }) {
  return (
    <h3 id={id}>
      {text} <span>{found < total ? `${found} of ${total}` : total || ""}</span>
    </h3>
  );
}

export function MovesLink() {
  const onClick = (event: MouseEvent): void => {
    event.preventDefault();
    wantsMoves.value = true;
    openTab("placement");
  };
  return (
    <a href="#placement" onClick={onClick}>
      See which allocations IBRL has moved
    </a>
  );
}
