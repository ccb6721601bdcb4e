/** Runs the tour's section about a failover on the local cluster, and watches it in Chromium. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { launchBrowser } from "../harness/browser.js";
import { builtProject } from "../harness/built-cli.js";
import { missing, testUnless } from "../harness/needs.js";
import { RunningDev } from "../harness/running-dev.js";

const STEP_TIMEOUT_MS = 420_000;
const tour = readFileSync(join(builtProject(), "docs/start/try-it.md"), "utf8");

testUnless(missing("chromium"))(
  "tour: the tab Placement shows how a job follows its database",
  async () => {
    const [start, runJob = "", failOver] = Array.from(tour.matchAll(/^```sh\n(.+)\n```/gm), ([, line]) => line);
    expect(start).toBe("npm start -- --zones");
    const browser = await launchBrowser("--disable-gpu");
    const dev = new RunningDev(["--zones"]);
    const run = (command: string) => dev.run(command.replace("DIRECTORY", dev.directory));
    try {
      await dev.untilPrinted("Ctrl-C stops the cluster");
      const page = await browser.newPage();
      page.setDefaultTimeout(STEP_TIMEOUT_MS);
      const see = (text: string) => page.getByText(text, { exact: true }).first().waitFor();

      await page.goto(/http:\S+#placement/.exec(dev.output)?.[0] ?? "");
      await see("primary.postgres is in zone-a. No job follows the policy near-pg.");
      await run(runJob);
      await see("2 of 3 allocations run beside primary.postgres in zone-a.");
      // Other local clusters may run at the same time.
      await run(`${failOver} DIRECTORY`);
      await page
        .getByRole("heading", { name: / beside primary\.postgres in zone-b\. One allocation is moving\.$/ })
        .waitFor();
      await see("2 of 3 allocations run beside primary.postgres in zone-b.");
      await page
        .locator(".moves tr", { hasText: /api.*too few near the database/ })
        .first()
        .waitFor();
      await page.locator(".moves tr", { hasText: /primary\.postgres.*failover/ }).waitFor();
      const stdout = await run("DIRECTORY/nomad job allocs -json api");
      const wanted = (JSON.parse(stdout) as { DesiredStatus: string; NodeName: string }[]).filter(
        ({ DesiredStatus }) => DesiredStatus === "run",
      );
      expect(
        wanted
          .map(({ NodeName }) => NodeName)
          .sort()
          .join(),
      ).toMatch(/^node-[12],node-[34],node-[34]$/);
    } finally {
      await Promise.all([dev.stop(), browser.close()]);
    }
  },
  3 * STEP_TIMEOUT_MS,
);
