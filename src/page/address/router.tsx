/** Holds the view, and keeps it in step with the browser's address and history. Only this file changes either. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { addressOf, type Item, parseAddress, type Tab, type View } from "./address.js";

export const view = signal(parseAddress(location.hash));
/** Counts the times that the user has followed an address, after which its item or tab must be in sight. */
const arrivals = signal(0);
const lastPolicies = new Map<Tab, string | undefined>();
let itemOpener: Element | null = null;

export function followAddress(): void {
  correctView({});
  addEventListener("hashchange", () => {
    const next = parseAddress(location.hash);
    if (view.peek().item !== undefined && next.item === undefined) focusOpener();
    correctView(next);
    arrivals.value += 1;
  });
  // The handler is on the document, because an element that is rendered again can lose the focus.
  document.addEventListener("keydown", ({ key, defaultPrevented, target }) => {
    // In a filter, Escape clears the text.
    const clearsFilter = target instanceof HTMLInputElement && target.type === "search" && target.value !== "";
    if (key === "Escape" && !defaultPrevented && !clearsFilter && view.peek().item !== undefined) closeItem();
  });
}

/** Changes the view without a new entry in the history, as when a fault gets its ID. */
export function correctView(change: Partial<View>): void {
  const next = { ...view.peek(), ...change };
  history.replaceState(null, "", location.pathname + addressOf(next));
  lastPolicies.set(next.tab, next.policy);
  view.value = next;
}

/** Changes the view at the user's request, so that Back returns to the present one. */
export function changeView(change: Partial<View>): void {
  if (addressOf({ ...view.peek(), ...change }) !== addressOf(view.peek())) history.pushState(null, "");
  correctView(change);
}

export function openTab(tab: Tab): void {
  changeView({ tab, policy: lastPolicies.get(tab) });
}

export function openItem(item: Item): void {
  if (!document.activeElement?.closest(".details")) itemOpener = document.activeElement;
  changeView({ item });
  arrivals.value += 1;
}

/** Closes the item's panel and returns the focus to the element that opened it. */
function closeItem(): void {
  changeView({ item: undefined });
  focusOpener();
}

/** The focus is set later, because the element that opened the panel can be hidden until the next render. */
function focusOpener(): void {
  setTimeout(() => itemOpener instanceof HTMLElement && itemOpener.focus());
}

export function CloseButton() {
  return (
    <button class="close" onClick={closeItem} aria-label="Close">
      ×
    </button>
  );
}

export function ItemLink({ item, children }: { item: Item; children: ComponentChildren }) {
  const onClick = (event: MouseEvent): void => {
    // With one of these keys, the browser opens the address elsewhere.
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    openItem(item);
  };
  return (
    <a href={addressOf({ ...view.value, item })} onClick={onClick}>
      {children}
    </a>
  );
}

/** Scrolls to the item or tab that the address names, unless that begins in the upper half of the window. */
export function useScrollToAddress(): void {
  useLayoutEffect(() => {
    // The map and the charts are at the top.
    if (addressOf({ ...view.peek(), measure: undefined, period: undefined, zones: undefined }) === "") return;
    const heading = view.peek().item && document.querySelector<HTMLElement>(".details h2, .days h2");
    heading?.focus({ preventScroll: true });
    const target = heading?.closest("section") ?? document.querySelector(".tabs");
    const top = target?.getBoundingClientRect().top ?? 0;
    if (top < 0 || top > innerHeight / 2) target?.scrollIntoView();
  }, [arrivals.value]);
}
