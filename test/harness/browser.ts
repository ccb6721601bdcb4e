/**
 * Starts this machine's Chrome or Chromium, and looks at a page as its user does. A test that uses it must be skipped
 * if `missing("chromium")`.
 */
import { join } from "node:path";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { pathOfTool, TEST_CACHE } from "./needs.js";

export const DEVICES = {
  desktop: { viewport: { width: 1_280, height: 800 } },
  phone: { viewport: { width: 390, height: 700 }, hasTouch: true, isMobile: true },
} as const;
export type Device = keyof typeof DEVICES;

export function launchBrowser(...args: string[]): Promise<Browser> {
  // Even with a temporary profile, the browser writes the settings of its crash reporter to the user's configuration.
  const env = { ...process.env, XDG_CONFIG_HOME: TEST_CACHE };
  return chromium.launch({ executablePath: pathOfTool("chromium"), args, env });
}

export function press(target: Locator, device: Device): Promise<void> {
  return device === "phone" ? target.tap() : target.click();
}

/** Points at a time in the last chart of the page or of its part, and returns the chart's readout. */
export async function readoutAt(page: Page | Locator, atMs: number, device: Device = "desktop"): Promise<string> {
  const plot = page.locator(".plot:not([aria-valuetext^=Loading])").last();
  const [sinceMs, untilMs] = [await plot.getAttribute("aria-valuemin"), await plot.getAttribute("aria-valuemax")];
  const { width = 0 } = (await plot.boundingBox()) ?? {};
  const position = { x: (width * (atMs - Number(sinceMs))) / (Number(untilMs) - Number(sinceMs)), y: 5 };
  await (device === "phone" ? plot.tap({ position }) : plot.hover({ position }));
  return page.locator(".readout:not(.quiet)").last().innerText();
}

/** Saves a screenshot if HYPERCORE_PICTURES names a directory. */
export async function savePicture(page: Page, name: string): Promise<void> {
  const directory = process.env["HYPERCORE_PICTURES"];
  if (directory !== undefined) await page.screenshot({ path: join(directory, `${name}.png`) });
}

/** Waits for the element, and returns true if it is within the window without scrolling. */
export async function isInSight(target: Locator): Promise<boolean> {
  await target.waitFor();
  const { y = -1, height = 0 } = (await target.boundingBox()) ?? {};
  return y >= 0 && y + height <= (target.page().viewportSize()?.height ?? 0);
}

/** Returns the texts that end in an ellipsis, and says so if the whole page is wider than the screen. */
export function cutOffTexts(page: Page): Promise<string[]> {
  return page.evaluate(`[...document.querySelectorAll("body *")]
    .filter((part) => part.scrollWidth > part.clientWidth && getComputedStyle(part).textOverflow === "ellipsis")
    .filter((part) => getComputedStyle(part).overflowX !== "visible")
    .map((part) => part.textContent)
    .concat(document.documentElement.scrollWidth > ${page.viewportSize()?.width} ? "(the page)" : [])`);
}
