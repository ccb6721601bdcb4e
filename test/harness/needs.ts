/**
 * What tests use beyond Node.js, Consul and Nomad, and Debian's package that has it. `npm test` installs what is
 * missing (scripts/needs.mjs). Where it may not, the tests that need it are skipped, with the reason as the title above
 * them.
 */
import { existsSync } from "node:fs";
import { delimiter, isAbsolute, join } from "node:path";

/** A program, or the path of what is not one. */
const PACKAGES = {
  ip: "iproute2",
  tc: "iproute2",
  iptables: "iptables",
  nft: "nftables",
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
  // Allocations with a network of their own.
  "/usr/lib/cni/bridge": "containernetworking-plugins",
};
type Need = keyof typeof PACKAGES;

/** Begins the title by which scripts/test.mjs knows the reason. */
const SKIPPED = "not run: ";

/** Administrators' folders are not on everybody's PATH. */
export const toolPath = (): string => [process.env["PATH"], "/usr/sbin", "/sbin"].filter(Boolean).join(delimiter);

export function missingPackages(needs = Object.keys(PACKAGES) as Need[]): string[] {
  const folders = toolPath().split(delimiter);
  const placesOf = (need: string): string[] =>
    isAbsolute(need) ? [need] : folders.map((folder) => join(folder, need));
  const isMissing = (need: string): boolean => !placesOf(need).some((path) => existsSync(path));
  return [...new Set(needs.filter(isMissing).map((need) => PACKAGES[need]))];
}

/** For `testUnless`: null if all of it is here. */
export function missing(...needs: Need[]): string | null {
  const packages = missingPackages(needs);
  return packages.length === 0 ? null : `needs the Debian package ${packages.join(" and ")}`;
}

/** For `testUnless`. */
export const notLinux = process.platform === "linux" ? null : "needs Linux";
export const notRoot = process.platform === "linux" && process.geteuid?.() === 0 ? null : "needs root on Linux";

/**
 * `test`, or, if there is a reason not to run, one that skips below a title that says so. If it skips all tests of a
 * file, their `beforeAll` does not run either.
 */
export function testUnless(why: string | null): jest.It {
  if (why === null) return test;
  const skipped =
    <A extends unknown[]>(define: (...args: A) => void) =>
    (...args: A) =>
      describe.skip(`${SKIPPED}${why}`, () => define(...args));
  return Object.assign(skipped(test), { each: (cases: readonly unknown[]) => skipped(test.each(cases)) }) as jest.It;
}
