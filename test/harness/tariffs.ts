/** Reads the providers' tariffs from the manual, so that tests use the lines that users copy. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import { parsePrice } from "../../src/sidecar/measure/price.js";
import { parseTariff } from "../../src/sidecar/measure/tariff.js";

export function tariffFlags(provider: "AWS" | "Google Cloud" | "Hetzner"): string[] {
  const [, flags] = new RegExp(`^\\| ${provider} \\| \`(.+)\``, "m").exec(readPage()) ?? [];
  if (flags === undefined) throw new Error(`the manual has no tariff for ${provider}`);
  return flags.split(" ");
}

/** Returns the AWS tariff that also has ranges for load balancers and S3, as flags of the sidecar. */
export function awsFlagsWithRanges(): string[] {
  const [, flags] = /```\n([^`]*--set beacon-ranges=lb=[^`]*)\n```/.exec(readPage()) ?? [];
  if (flags === undefined) throw new Error("the manual has no ranges for AWS");
  return flags.replaceAll("--set ", "--").split(/\s+/);
}

function readPage(): string {
  return readFileSync(join(projectRoot(), "docs/how-to/price-traffic.md"), "utf8");
}

/** Returns what a sidecar with these flags signs. */
export function pricesOf(flags: readonly string[]) {
  const flag = (name: string) => flags.find((one) => one.startsWith(`${name}=`))?.slice(name.length + 1);
  const base = flag("--beacon-price");
  const beaconPriceTo = flag("--beacon-price-to");
  const beaconPriceFrom = flag("--beacon-price-from") ?? "";
  return {
    beacon: base === undefined ? { isDefaultPrice: true as const } : { priceMicroUsdPerGb: parsePrice("price", base) },
    state:
      beaconPriceTo === undefined
        ? {}
        : { prices: parseTariff({ beaconPriceTo, beaconPriceFrom, beaconRanges: "" }).prices },
  };
}
