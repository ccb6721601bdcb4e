/**
 * Lists the tools that tests need besides Node.js, Consul and Nomad, with their Debian packages. `npm test` installs
 * missing packages (scripts/needs.mjs). If it cannot, the affected tests are skipped, and their title gives the reason.
 */
import { existsSync } from "node:fs";
import { delimiter, isAbsolute, join } from "node:path";

/** Maps each program name or required file to the Debian package that provides it. */
const PACKAGES = {
  ip: "iproute2",
  tc: "iproute2",
  iptables: "iptables",
  nft: "nftables",
  traceroute: "traceroute",
  sysctl: "procps",
  dig: "bind9-dnsutils",
  curl: "curl",
  jq: "jq",
  haproxy: "haproxy",
  openssl: "openssl",
  "/usr/bin/chromium": "chromium",
  tmux: "tmux",
  cc: "gcc",
  "/usr/include/stdio.h": "libc6-dev",
  clang: "clang",
  "wasm-ld": "lld",
  "/usr/bin/python3": "python3",
  "/usr/lib/python3/dist-packages/scapy": "python3-scapy",
  faketime: "faketime",
  "systemd-analyze": "systemd",
  // Allocations with their own network namespace need the CNI plugins.
  "/usr/lib/cni/bridge": "containernetworking-plugins",
};
type Need = keyof typeof PACKAGES;

/** scripts/test.mjs finds the reasons for skipped tests by this title prefix. */
const SKIPPED_TITLE_PREFIX = "not run: ";

/** Returns PATH with the sbin directories added, because ordinary users often lack them. */
export const toolPath = (): string => [process.env["PATH"], "/usr/sbin", "/sbin"].filter(Boolean).join(delimiter);

export function missingPackages(needs = Object.keys(PACKAGES) as Need[]): string[] {
  const folders = toolPath().split(delimiter);
  const placesOf = (need: string): string[] =>
    isAbsolute(need) ? [need] : folders.map((folder) => join(folder, need));
  const isMissing = (need: string): boolean => !placesOf(need).some((path) => existsSync(path));
  return [...new Set(needs.filter(isMissing).map((need) => PACKAGES[need]))];
}

/** Returns a skip reason for `testUnless` that names the missing packages, or null if all are installed. */
export function missing(...needs: Need[]): string | null {
  const packages = missingPackages(needs);
  return packages.length === 0 ? null : `needs the Debian package ${packages.join(" and ")}`;
}

/** These skip reasons for `testUnless` are null if the requirement is met. */
export const notLinux = process.platform === "linux" ? null : "needs Linux";
export const notRoot = process.platform === "linux" && process.geteuid?.() === 0 ? null : "needs root on Linux";

/**
 * Returns `test` if `why` is null, and otherwise a variant that skips the test under a title with that reason. If all
 * tests of a file are skipped, its `beforeAll` does not run either.
 */
export function testUnless(why: string | null): jest.It {
  if (why === null) return test;
  const skipped =
    <A extends unknown[]>(define: (...args: A) => void) =>
    (...args: A) =>
      describe.skip(`${SKIPPED_TITLE_PREFIX}${why}`, () => define(...args));
  return Object.assign(skipped(test), { each: (cases: readonly unknown[]) => skipped(test.each(cases)) }) as jest.It;
}
