/**
 * Lists the tools that tests need besides Node.js, Consul and Nomad, with their Debian packages. A test that lacks
 * one is skipped, and its title gives the reason. `npm run test:setup` installs them (scripts/needs.mjs).
 */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { delimiter, dirname, isAbsolute, join } from "node:path";
import { cacheDirectory } from "../../src/dev/binaries/cache.js";

export const TEST_CACHE = join(dirname(cacheDirectory(process.env)), "tests");
/** scripts/needs.mjs unpacks the packages that it must not install into this directory. */
export const UNPACKED = join(TEST_CACHE, "debian");

/** Maps each program name or required file to the Debian package that provides it. */
const PACKAGES = {
  ip: "iproute2",
  tc: "iproute2",
  iptables: "iptables",
  nft: "nftables",
  wg: "wireguard-tools",
  "wireguard-go": "wireguard-go",
  traceroute: "traceroute",
  sysctl: "procps",
  dig: "bind9-dnsutils",
  curl: "curl",
  jq: "jq",
  haproxy: "haproxy",
  openssl: "openssl",
  chromium: "chromium",
  prometheus: "prometheus",
  promtool: "prometheus",
  tmux: "tmux",
  cc: "gcc",
  "/usr/include/stdio.h": "libc6-dev",
  readelf: "binutils",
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

const BROWSERS = [
  "chromium",
  "google-chrome",
  "google-chrome-stable",
  "chrome",
  "chromium-browser",
  "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome",
];

/** scripts/jest/summary.mjs finds the reasons for skipped tests by this title prefix. */
const SKIPPED_TITLE_PREFIX = "not run: ";

/** Returns PATH with the sbin directories added, because ordinary users often lack them. */
export const toolPath = (): string => [process.env["PATH"], "/usr/sbin", "/sbin"].filter(Boolean).join(delimiter);

function findTool(need: Need): string | undefined {
  const directories = [...toolPath().split(delimiter), join(UNPACKED, "usr/bin")];
  const path = (need === "chromium" ? BROWSERS : [need])
    .flatMap((name) => (isAbsolute(name) ? [name] : directories.map((directory) => join(directory, name))))
    .find((candidate) => existsSync(candidate));
  return need === "openssl" && path !== undefined && !isOpenSsl3(path) ? undefined : path;
}

/** The `openssl` of macOS is LibreSSL, which has no Ed25519. */
function isOpenSsl3(path: string): boolean {
  return Number(/^OpenSSL (\d+)/.exec(spawnSync(path, ["version"], { encoding: "utf8" }).stdout)?.[1]) >= 3;
}

/** Throws if the tool is missing. */
export function pathOfTool(need: Need): string {
  const path = findTool(need);
  if (path === undefined) throw new Error(`Cannot find ${need}. \`npm run test:setup\` installs it.`);
  return path;
}

export function missingPackages(needs = Object.keys(PACKAGES) as Need[]): string[] {
  return [...new Set(needs.filter((need) => findTool(need) === undefined).map((need) => PACKAGES[need]))];
}

/** Returns a skip reason for `testUnless` that names the missing packages, or null if all are installed. */
export function missing(...needs: Need[]): string | null {
  const packages = missingPackages(needs);
  return packages.length === 0 ? null : `needs the Debian package ${packages.join(" and ")}`;
}

/** These skip reasons for `testUnless` are null if the requirement is met. */
export const notLinux = process.platform === "linux" ? null : "needs Linux";
export const notRoot = process.platform === "linux" && process.geteuid?.() === 0 ? null : "needs root on Linux";
const hasIpv6Loopback = Object.values(networkInterfaces()).some((all) => all?.some(({ address }) => address === "::1"));
export const noIpv6 = hasIpv6Loopback ? null : "needs IPv6";

/** Defines the tests if `why` is null. Otherwise `define` does not run, so it may use the missing tool itself. */
export function defineUnless(why: string | null, title: string, define: () => void): void {
  if (why === null) define();
  else testUnless(why)(title, define);
}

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
