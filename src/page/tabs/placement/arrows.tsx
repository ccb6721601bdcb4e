/** Draws an arrow for each move between two columns. The allocations say the same in words. */
import { useLayoutEffect, useRef } from "preact/hooks";

const HEAD_PX = 9;
const MARGIN_PX = 6;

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
    const [from, to] = [leaving, arriving].map((end) => end?.closest(".node")?.getBoundingClientRect());
    return from && to ? arrowBetween(from, to, frame.getBoundingClientRect()) : "";
  });
  return arrows.join("");
}

/** Returns no arrow unless the columns are neighbours, because it would cross other nodes. */
function arrowBetween(from: DOMRect, to: DOMRect, frame: DOMRect): string {
  const gap = Math.max(to.left - from.right, from.left - to.right);
  if (gap <= 0 || gap > from.width) return "";
  const direction = Math.sign(to.left - from.left);
  const startX = (direction > 0 ? from.right : from.left) - frame.left;
  const endX = startX + direction * (gap - MARGIN_PX);
  const [startY, endY] = [from, to].map(({ top, height }) => top + height / 2 - frame.top);
  const head = direction * HEAD_PX;
  const middleX = (startX + endX - head) / 2;
  const shaft = `M${startX} ${startY}C${middleX} ${startY} ${middleX} ${endY} ${endX - head} ${endY}H${endX}`;
  return `${shaft}m${-head} ${-HEAD_PX}l${head} ${HEAD_PX}l${-head} ${HEAD_PX}`;
}
