/** Reads a table of entries ZONE=CIDR, which says in which zone an address is. */
import { BlockList, isIP } from "node:net";

export const MAX_SUBNETS = 32;
export const SUBNET_RULE = /^([\w.:/-]{1,64})=([\dA-Fa-f.:]{2,45})\/(\d{1,3})$/;

export interface Subnet {
  zone: string;
  address: string;
  prefixLength: number;
  family: "ipv4" | "ipv6";
}

/** Leaves out the entries that are not valid. */
export function parseSubnets(entries: readonly string[]): Subnet[] {
  return entries.flatMap((entry): Subnet[] => {
    const [, zone = "", address = "", length] = SUBNET_RULE.exec(entry) ?? [];
    const subnet = { zone, address, prefixLength: Number(length), family: familyOf(address) };
    return isIP(address) !== 0 && subnet.prefixLength <= (subnet.family === "ipv6" ? 128 : 32) ? [subnet] : [];
  });
}

/** Returns undefined if the table is valid. */
export function subnetsProblem(entries: readonly string[]): string | undefined {
  if (entries.length === 0 || entries.length > MAX_SUBNETS) return `needs 1 to ${MAX_SUBNETS} entries ZONE=CIDR`;
  const invalid = entries.find((entry) => parseSubnets([entry]).length === 0);
  if (invalid !== undefined) return `${JSON.stringify(invalid)} is not ZONE=CIDR, such as eu-central-1a=10.0.1.0/24`;
  const subnets = parseSubnets(entries);
  for (const { zone, address, prefixLength } of subnets) {
    const twin = subnets.find(
      (one) => one.zone !== zone && one.prefixLength === prefixLength && contains(one, address),
    );
    if (twin !== undefined) return `${address}/${prefixLength} is in two zones, ${zone} and ${twin.zone}`;
  }
  return undefined;
}

/** The longest prefix wins. */
export function zoneOfAddress(address: string, subnets: readonly Subnet[]): string | undefined {
  return subnets.filter((one) => contains(one, address)).sort((a, b) => b.prefixLength - a.prefixLength)[0]?.zone;
}

function contains(subnet: Subnet, address: string): boolean {
  const range = new BlockList();
  range.addSubnet(subnet.address, subnet.prefixLength, subnet.family);
  return familyOf(address) === subnet.family && range.check(address, subnet.family);
}

function familyOf(address: string): Subnet["family"] {
  return isIP(address) === 6 ? "ipv6" : "ipv4";
}
