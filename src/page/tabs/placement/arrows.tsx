/** Draws an arrow for each move between two columns. The allocations say the same in words. */
import { useLayoutEffect, useRef } from "preact/hooks";

const HEAD_PX = 9;
/** How far the tip reaches into the node's box, which keeps the head clear of the zone's frame. */
const OVERLAP_PX = 8;

/** The arrows cover the parent element, in which both ends of a move have the same `data-move`. */
export function MoveArrows() {
  const path = useRef<SVGPathElement>(null);
  useLayoutEffect(() => {
    const frame = path.current?.closest(".zones");
    if (!frame) return undefined;
    // The observer also calls back once at its start.
    const observer = new ResizeObserver(() => path.current?.setAttribute("d", arrowsIn(frame)));
    observer.observe(frame);
    return () => observer.disconnect();
  });
  return (
    <svg class="arrows" aria-hidden="true">
      <path ref={path} />
    </svg>
  );
}

function arrowsIn(frame: Element): string {
  const arrivals = [...frame.querySelectorAll<HTMLElement>(".arriving")];
  const arrows = [...frame.querySelectorAll<HTMLElement>(".leaving")].map((leaving) => {
    const arriving = arrivals.find(({ dataset }) => dataset["move"] === leaving.dataset["move"]);
    return arriving === undefined ? "" : arrowBetween(leaving, arriving, frame.getBoundingClientRect());
  });
  return arrows.join("");
}

function nodeBoxOf(allocation: Element): DOMRect {
  return (allocation.closest(".node") ?? allocation).getBoundingClientRect();
}

/** Returns no arrow unless the columns are neighbours, because it would cross other nodes. */
function arrowBetween(leaving: Element, arriving: Element, frame: DOMRect): string {
  const [from, to] = [nodeBoxOf(leaving), nodeBoxOf(arriving)];
  const gap = Math.max(to.left - from.right, from.left - to.right);
  if (gap <= 0 || gap > from.width) return "";
  const direction = Math.sign(to.left - from.left);
  const startX = (direction > 0 ? from.right : from.left) - frame.left;
  const endX = startX + direction * (gap + OVERLAP_PX);
  const label = leaving.getBoundingClientRect();
  // The line begins at the allocation itself if nothing is in its way.
  const tailX = direction > 0 && leaving.nextElementSibling === null ? label.right - frame.left : startX;
  const [startY, endY] = [label, arriving.getBoundingClientRect()].map(
    ({ top, height }) => top + height / 2 - frame.top,
  );
  const head = direction * HEAD_PX;
  const middleX = (startX + endX - head) / 2;
  const shaft = `M${tailX} ${startY}H${startX}C${middleX} ${startY} ${middleX} ${endY} ${endX - head} ${endY}H${endX}`;
  return `${shaft}m${-head} ${-HEAD_PX}l${head} ${HEAD_PX}l${-head} ${HEAD_PX}`;
}
