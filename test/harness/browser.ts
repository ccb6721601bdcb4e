/** Starts this machine's Chrome or Chromium. A test that calls it must be skipped if `missing("chromium")`. */
import { type Browser, chromium } from "playwright-core";
import { pathOfTool, TEST_CACHE } from "./needs.js";

export function launchBrowser(...args: string[]): Promise<Browser> {
  // Even with a temporary profile, the browser writes the settings of its crash reporter to the user's configuration.
  const env = { ...process.env, XDG_CONFIG_HOME: TEST_CACHE };
  return chromium.launch({ executablePath: pathOfTool("chromium"), args, env });
}
