/** Provides a kernel whose files a test can change. They have the formats that the kernel documents. */
import type { HostKernel } from "../../src/sidecar/measure/counters/counter-reader.js";

const MAC = "52:54:00:12:34:56";
export const OWN_ADDRESS = "10.0.0.3";

/** A path that does not begin with a slash is below /sys/class/net. `ethtool DEVICE` has the output of that program. */
export function kernelWith(files: Record<string, string | number>, name = "eth0"): HostKernel {
  const short = (path: string): string => path.replace("/sys/class/net/", "");
  const read = async (key: string): Promise<string> => (key in files ? `${files[key]}\n` : "");
  const own = { address: OWN_ADDRESS, mac: MAC, netmask: "", cidr: null, family: "IPv4", internal: false } as const;
  return {
    file: (path) => read(short(path)),
    driverStatistics: (device) => read(`ethtool ${device}`),
    directory: async (path) =>
      Object.keys(files).flatMap((key) => (key.startsWith(`${short(path)}/`) ? key.split("/").slice(1, 2) : [])),
    interfaces: () => ({ lo: [{ ...own, address: "127.0.0.1", internal: true }], [name]: [own] }),
  };
}
