import type { Finding } from "../../../../src/beacon/diagnosis/findings.js";
import { waitForNodeMs } from "../../../../src/features/incidents/locating.js";
import { fault } from "./some-faults.js";

const finding = (kind: Finding["kind"], ends: string): Finding => ({
  kind,
  level: "bad",
  scope: "link",
  nodes: ends.split(""),
  links: 1,
});

/** Four nodes have all six links. The named links lose 1 % of their probes. */
function waitMs([first, ...others]: [Finding, ...Finding[]], ...lossy: string[]): number {
  const links = ["ab", "ac", "ad", "bc", "bd", "cd"].map((ends) => ({
    a: { name: ends.charAt(0), publicKey: "" },
    b: { name: ends.charAt(1), publicKey: "" },
    fiveMinutes: { lossRatio: lossy.includes(ends) ? 0.01 : 0 },
  }));
  return waitForNodeMs(first, { links, findings: [first, ...others], undecided: 0 });
}

describe("waitForNodeMs", () => {
  test("lets a link wait long only if other links of one end show the same fault", () => {
    expect(waitMs([finding("loss", "ab")], "ab", "bc", "bd")).toBe(90_000);
    expect(waitMs([finding("some-paths", "ab"), finding("some-paths", "ca")])).toBe(90_000);
  });

  test.each([
    [0.3, 90_000],
    [0.04, 150_000],
    [0.01, 300_000],
  ])("lets a link that loses %d wait until the other links of its end can confirm that", (lossRatio, ms) => {
    const lossy = fault(["a", "b"], 0, { lossRatio }).finding;
    expect(waitMs([lossy], "ab", "bc", "bd")).toBe(ms);
    expect(waitMs([lossy], "ab")).toBe(17_000);
  });

  test("lets a first link wait for the scans of the others, which test large packets and TCP every two minutes", () => {
    expect(waitMs([finding("some-paths", "ab")])).toBe(60_000);
    expect(waitMs([finding("large-packets", "ab")])).toBe(150_000);
    expect(waitMs([finding("tcp", "ab")])).toBe(150_000);
    expect(waitMs([finding("large-packets", "ab"), finding("large-packets", "ca")])).toBe(150_000);
  });

  test("lets a first lossy link wait although the records of the others show no loss yet", () => {
    expect(waitMs([finding("loss", "ac")], "ac")).toBe(17_000);
  });

  test("leaves time for a message within 30 s if the fault is the link's own", () => {
    expect(waitMs([finding("loss", "ab")], "ab", "cd")).toBe(17_000);
    expect(waitMs([finding("slow", "ab")], "bc", "bd")).toBe(0);
    expect(waitMs([finding("new-flows", "ab")])).toBe(17_000);
    expect(waitMs([finding("loss", "ab"), finding("loss", "cd")], "ab", "cd")).toBe(17_000);
  });
});
