/** Reads this node's error counters, port speeds and traffic from /proc and /sys, which needs no privilege. */
import { execFile } from "node:child_process";
import { readdir, readFile } from "node:fs/promises";
import { networkInterfaces } from "node:os";
import { promisify } from "node:util";
import pLimit from "p-limit";
import { COUNTER_SOURCES } from "../../../beacon/diagnosis/causes/sources.js";
import type { SlowPort } from "../../../beacon/records/record.js";
import { DEVICE_RULE } from "../../../base/fields.js";
import { type Kernel, READ_COUNTER } from "./kernel-formats.js";

export interface HostKernel extends Kernel {
  /** Returns no names if the directory is absent or unreadable. */
  directory(path: string): Promise<string[]>;
  interfaces: typeof networkInterfaces;
}

/** `name` is the interface that has the node's address, and `ports` are the physical ones that carry its packets. */
export interface Devices {
  name: string;
  ports: readonly string[];
}

export interface CounterValue {
  counter: string;
  device?: string;
  value: number;
}

export type PortMode = Omit<SlowPort, "formerMbit">;

const ETHTOOL_TIMEOUT_MS = 1_000;
const MAX_PORTS = 8;
/** Some drivers report an unknown speed as the largest value of 16 bits, and others as -1. */
const UNKNOWN_MBIT = 65_535;

export const LINUX: HostKernel = {
  file: (path) => readFile(path, "latin1").catch(() => ""),
  directory: (path) => readdir(path).catch(() => []),
  interfaces: () => {
    try {
      return networkInterfaces();
    } catch {
      return {}; // A sandbox can forbid netlink, and a host can be out of file descriptors.
    }
  },
  driverStatistics: (device) =>
    promisify(execFile)("ethtool", ["-S", device], {
      timeout: ETHTOOL_TIMEOUT_MS,
      killSignal: "SIGKILL",
      env: { PATH: "/usr/sbin:/sbin:/usr/bin:/bin" },
    }).then(
      ({ stdout }) => stdout,
      () => "",
    ),
};

/**
 * Returns a kernel that reads one file at a time. Node.js has four threads for files, and a stuck driver must not block
 * them all, because each request to Consul checks the token file.
 */
export function withSerialReads(kernel: HostKernel): HostKernel {
  const reads = pLimit(1);
  return { ...kernel, file: (path) => reads(() => kernel.file(path)) };
}

/**
 * Returns undefined unless a running interface has the address. Loopback does not count, because the nodes on it share
 * one kernel, whose counters say nothing about any one of them.
 */
export async function findDevices(address: string, kernel = LINUX): Promise<Devices | undefined> {
  for (const [alias, addresses = []] of Object.entries(kernel.interfaces())) {
    const own = addresses.find((one) => one.address === address && !one.internal);
    const [name = ""] = alias.split(":");
    if (own === undefined || !DEVICE_RULE.test(name)) continue;
    // In a container, /sys can show an interface of the same name in another network namespace.
    const mac = (await kernel.file(`/sys/class/net/${name}/address`)).trim();
    if (mac !== "" && !mac.startsWith(own.mac)) return { name, ports: [] };
    const ports = await portsBelow(name, kernel);
    return { name, ports: ports.length === 0 ? [name] : ports.slice(0, MAX_PORTS) };
  }
  return undefined;
}

/** Returns the devices of the default route, for a node whose public address is on none of its interfaces. */
export async function findDevicesBehindNat(address: string, kernel = LINUX): Promise<Devices | undefined> {
  if (address.startsWith("127.") || address === "::1") return undefined;
  const [, name = ""] = /^(\S+)\t00000000\t/m.exec(await kernel.file("/proc/net/route")) ?? [];
  const [own] = kernel.interfaces()[name] ?? [];
  return own && findDevices(own.address, kernel);
}

/** Follows VLANs, bridges and bonds downwards. A bridge's ports to containers are left out, as they have no device. */
async function portsBelow(name: string, kernel: HostKernel): Promise<string[]> {
  const entries = await kernel.directory(`/sys/class/net/${name}`);
  if (entries.includes("device") || entries.includes("bonding_slave")) return [name];
  const lower = entries.flatMap((entry) => /^lower_(.+)/.exec(entry)?.[1] ?? []).filter((one) => DEVICE_RULE.test(one));
  return (await Promise.all(lower.map((one) => portsBelow(one, kernel)))).flat();
}

/** Returns the counters in the order of their sources. One that is absent or unreadable is left out. */
export async function readCounters(devices: Devices, gossipPort: number, kernel = LINUX): Promise<CounterValue[]> {
  const places = { port: devices.ports, interface: [devices.name], node: [""] };
  const values = COUNTER_SOURCES.flatMap(({ name: counter, of }) =>
    places[of].map(async (device) => {
      const value = await READ_COUNTER[counter](kernel, { device, gossipPort });
      return value === undefined ? [] : [{ counter, ...(device !== "" && { device }), value }];
    }),
  );
  return (await Promise.all(values)).flat();
}

/** Leaves out the ports without a speed, such as virtual ones and those that are down. */
export async function readPortModes({ ports }: Devices, kernel = LINUX): Promise<PortMode[]> {
  const modes = ports.map(async (device): Promise<PortMode[]> => {
    const mbit = Number(await kernel.file(`/sys/class/net/${device}/speed`));
    if (!Number.isInteger(mbit) || mbit <= 0 || mbit === UNKNOWN_MBIT || mbit >= 2 ** 31) return [];
    const isHalfDuplex = (await kernel.file(`/sys/class/net/${device}/duplex`)).trim() === "half";
    return [{ device, mbit, ...(isHalfDuplex && { isHalfDuplex }) }];
  });
  return (await Promise.all(modes)).flat();
}

/** Returns by how much each counter rose. One that is new, or was reset, has not risen. */
export function risesBetween(before: readonly CounterValue[], after: readonly CounterValue[]): CounterValue[] {
  return after.flatMap((now) => {
    const rise = now.value - (before.find((one) => isSameCounter(one, now))?.value ?? Infinity);
    return rise > 0 ? [{ ...now, value: rise }] : [];
  });
}

export function isSameCounter(a: Omit<CounterValue, "value">, b: Omit<CounterValue, "value">): boolean {
  return a.counter === b.counter && a.device === b.device;
}
