/** Lists what a host can run out of so that it opens no more sockets, with the words and the cure of each. Pure. */
import type { CauseWords } from "./words.js";

/** Nodes sign these names, so they must not change. */
const SHORTAGES = {
  ports: {
    lacks: "free ephemeral ports",
    short: "out of ports",
    cure: "Find the program that holds them with `ss -tuanp`, or widen net.ipv4.ip_local_port_range.",
  },
  "host-descriptors": {
    lacks: "free file descriptors",
    short: "out of descriptors",
    cure: "Find the program that holds them with `lsof`, or raise fs.file-max.",
  },
  "process-descriptors": {
    lacks: "free file descriptors for IBRL",
    short: "out of descriptors",
    cure: "Raise IBRL's limit on open files (`ulimit -n`, or LimitNOFILE in systemd).",
  },
} as const;

export type Resource = keyof typeof SHORTAGES;
export const RESOURCES = Object.keys(SHORTAGES) as Resource[];

/** The node cannot open sockets, because it has run out of this resource. */
export interface ShortageHint {
  type: "shortage";
  cause: Resource;
}

/** EADDRINUSE has this meaning only if the kernel was to choose the port, and EADDRNOTAVAIL if it has a source address. */
export const RESOURCE_BY_ERROR: Readonly<Record<string, Resource>> = {
  EADDRNOTAVAIL: "ports",
  EADDRINUSE: "ports",
  ENFILE: "host-descriptors",
  EMFILE: "process-descriptors",
};

/**
 * Returns advice if the text quotes Node's error for a connection that this host could not open. With IPv6, EADDRNOTAVAIL
 * usually means that IPv6 is switched off.
 */
export function shortageAdvice(errorText: string): string | undefined {
  const [, code = ""] = /\bconnect (E[MN]FILE|EADDRNOTAVAIL(?= \d+\.))/.exec(errorText) ?? [];
  const resource = RESOURCE_BY_ERROR[code];
  return resource && resourceAdvice(resource);
}

export function resourceAdvice(resource: Resource): string {
  return `This host has no ${SHORTAGES[resource].lacks}. ${SHORTAGES[resource].cure}`;
}

export function shortageWords(node: string, resource: Resource): CauseWords {
  const { lacks, cure } = SHORTAGES[resource];
  return {
    text: `${node} has no ${lacks}.`,
    past: `${node} had no ${lacks}`,
    proof: "Its kernel refuses the sidecar's new connections, which is not a network problem.",
    cure,
  };
}

export function shortageLabel(resource: Resource): string {
  return SHORTAGES[resource].short;
}
