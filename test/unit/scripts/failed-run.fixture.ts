/** Fails on purpose. failed-run.test.ts runs it in another jest, like a file on real agents. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually, testRunFolder } from "../../harness/cluster.js";
import { scenario } from "../../harness/scenario.js";

function labWithLog(node: string) {
  const folder = testRunFolder();
  mkdirSync(join(folder.path, node));
  writeFileSync(join(folder.path, node, "log"), "started\n");
  return folder;
}

// This focus skips no test.
describe.only("labs", () => {
  test("ends its lab", () => labWithLog("ended").remove());

  const first = scenario(null, 60_000);
  first.independentCase("broken case", () => expect(labWithLog("running")).toBeUndefined());
  first.step("broken step", () =>
    eventually(
      () => {
        expect("first assertion").toBeTruthy();
        expect("second assertion").toBeFalsy();
      },
      { timeoutMs: 500 },
    ),
  );
  first.step("later step", () => {});
  first.independentCase("later case", () => {});
  first.safetyCheck("safety check", () => {});

  const second = scenario(null, 500);
  let finishLate: (value?: unknown) => void;
  second.step("step of another lab", () => {});
  second.step("slow step", () => new Promise((resolve) => (finishLate = resolve)));
  second.safetyCheck("lets the slow step return", () => finishLate());
  second.step("step after the timeout", () => {});
});
