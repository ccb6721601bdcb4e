/** Reads this host's interfaces, addresses and routes, as far as the meter needs them. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { array, lenient, object, string } from "../../../base/json/json-fields.js";
import { LINUX } from "../../../sidecar/measure/counters/counter-reader.js";
import { parseNetDev } from "../../../sidecar/measure/interfaces.js";
import { chooseUplinks, CONTAINER_BRIDGES, DOCKER_BRIDGE, type HostInterface } from "./uplinks.js";

/** A read of the counters waits this long for `ip`, which blocks while the kernel changes an interface. */
const IP_TIMEOUT_MS = 5_000;
/** `ip` prints about 1.5 kB for each interface. */
const MAX_IP_OUTPUT_BYTES = 16 * 1024 * 1024;

export type HostNetwork = Awaited<ReturnType<HostNetworkReader["read"]>>;
type LinksByName = ReadonlyMap<string, Pick<HostInterface, "kind" | "lower">>;

export class HostNetworkReader {
  #links: LinksByName = new Map();
  /** The links were read while the host had these interfaces and addresses. */
  #fingerprint = "";

  constructor(
    private readonly configuredUplinks: readonly string[],
    private readonly env: NodeJS.ProcessEnv,
  ) {}

  /** `ownAddress` is the node's address in Consul. Never rejects. */
  async read(ownAddress: string) {
    const [devices = "", routes = "", connections] = await Promise.all(
      ["/proc/net/dev", "/proc/net/route", "/proc/sys/net/netfilter/nf_conntrack_count"].map((path) =>
        LINUX.file(path),
      ),
    );
    const interfaces = parseNetDev(devices).map(({ name }) => name);
    const assigned = LINUX.interfaces();
    await this.#refreshLinks(JSON.stringify([interfaces, assigned]));
    const defaultRoutes = [...routes.matchAll(/^(\S+)\t00000000\t/gm)].map(([, name]) => name);
    // Only a link-local address has a scope ID.
    const routableAddressesOf = (name: string) => assigned[name]?.filter(({ scopeid }) => !scopeid) ?? [];
    const described = interfaces.map((name) => ({
      name,
      isPrimary:
        defaultRoutes.includes(name) || routableAddressesOf(name).some(({ address }) => address === ownAddress),
      hasAddress: routableAddressesOf(name).length > 0,
      ...this.#links.get(name),
    }));
    return {
      interfaces,
      ...chooseUplinks(described, this.configuredUplinks),
      addresses: Object.values(assigned).flatMap((found = []) => found.map(({ address }) => address)),
      /** The subnets are in CIDR notation. A bridge without containers has none. */
      containerSubnets: CONTAINER_BRIDGES.flatMap(routableAddressesOf).flatMap(({ cidr }) => cidr ?? []),
      /** The meter must not be what turns connection tracking on, because a full table drops packets. */
      hasDockerNat: interfaces.includes(DOCKER_BRIDGE) && Number(connections) > 0,
    };
  }

  /** Asks `ip`, because a Nomad task may have no /sys, and Node.js cannot use netlink. */
  async #refreshLinks(fingerprint: string): Promise<void> {
    if (fingerprint === this.#fingerprint) return;
    const options = { env: this.env, timeout: IP_TIMEOUT_MS, maxBuffer: MAX_IP_OUTPUT_BYTES };
    try {
      this.#links = parseLinks((await promisify(execFile)("ip", ["-details", "-json", "link"], options)).stdout);
      this.#fingerprint = fingerprint;
    } catch {
      // Names decide for the interfaces of unknown kind, and the next read tries again.
    }
  }
}

const linkFields = object({
  ifname: string,
  master: lenient(string),
  link: lenient(string),
  linkinfo: lenient(object({ info_kind: string })),
});

/** Parses the output of `ip -details -json link`. Throws if it has another form. */
export function parseLinks(json: string): LinksByName {
  const links = array(linkFields).read(JSON.parse(json));
  return new Map(
    links.map(({ ifname, link, linkinfo }) => {
      const kind = linkinfo?.info_kind ?? "hardware";
      const ports = links.filter(({ master }) => master === ifname).map((port) => port.ifname);
      // The two ends of a pair, such as a veth, name each other as their link.
      const parents = links.filter((other) => other.ifname === link && other.link !== ifname);
      return [ifname, { kind, lower: [...ports, ...parents.map((parent) => parent.ifname)] }];
    }),
  );
}
