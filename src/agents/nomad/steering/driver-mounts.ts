/**
 * Finds the data that a task's driver mounts, in the forms of Docker, Podman and containerd.
 * Nomad's servers do not validate a driver's configuration, so a value can have any type.
 */
import { posix } from "node:path";
import type { JsonObject } from "../../../base/json/json-fields.js";

const ALLOCATION_DIRECTORY = /^\$\{NOMAD_(ALLOC|TASK|SECRETS)_DIR\}/;
/** Tasks mount these paths to reach their host, and keep no data there. */
const HOST_INTERFACE = /^\/(proc|sys|run|var\/run|etc\/localtime|etc\/timezone)(\/|$)|\.sock$/;

interface Mount {
  source: string;
  target: string;
  isRelative: boolean;
}

/** Returns the host paths and the named volumes to which the task can write. */
export function writableMountsOf(config: JsonObject): string[] {
  return writableMounts(config).flatMap(({ source, isRelative }) => (isRelative ? [] : source));
}

/** Returns the mounts from inside the allocation to which the task can write. */
export function writableRelativeMountsOf(config: JsonObject): Mount[] {
  return writableMounts(config).filter(({ isRelative }) => isRelative);
}

function writableMounts(config: JsonObject): Mount[] {
  const entries = (name: string): unknown[] => [config[name] ?? []].flat();
  const volumes = entries("volumes")
    .filter((entry) => typeof entry === "string")
    .map((entry) => {
      const [source, target, options] = entry.split(":");
      return { source, target, options: options?.split(","), type: config["volume_driver"] ? "volume" : "bind" };
    });
  const mounts = [...volumes, ...entries("mount"), ...entries("mounts")].map((mount) => (mount ?? {}) as JsonObject);
  return mounts.flatMap(({ source, target, type = "volume", readonly, options }) => {
    const isReadOnly = readonly === true || readonly === "true" || [options].flat().includes("ro");
    if (typeof source !== "string" || source === "" || isReadOnly || HOST_INTERFACE.test(source)) return [];
    if (type !== "volume" && type !== "bind") return [];
    const isRelative = type === "bind" && !isOutsideAllocation(source);
    return { source, target: typeof target === "string" ? target : "", isRelative };
  });
}

/** A relative path begins in the task's directory, which is in the allocation's. Other variables can hold any path. */
function isOutsideAllocation(path: string): boolean {
  return !ALLOCATION_DIRECTORY.test(path) && /^(\/|\$\{|\.\.\/\.\.)/.test(posix.normalize(path));
}
