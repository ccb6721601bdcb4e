/** Starts this machine's Chrome or Chromium. A test that calls it must be skipped if `missing("chromium")`. */
import { type Browser, chromium } from "playwright-core";
import { pathOfTool } from "./needs.js";

export function launchBrowser(...args: string[]): Promise<Browser> {
  return chromium.launch({ executablePath: pathOfTool("chromium"), args });
}
