/**
 * Finds the data that a task's driver mounts from outside the allocation, in the forms of Docker, Podman and containerd.
 * Nomad's servers do not validate a driver's configuration, so a value can have any type.
 */
import { posix } from "node:path";
import type { JsonObject } from "../../../base/json/json-fields.js";

const ALLOCATION_DIRECTORY = /^\$\{NOMAD_(ALLOC|TASK|SECRETS)_DIR\}/;
/** Tasks mount these paths to reach their host, and keep no data there. */
const HOST_INTERFACE = /^\/(proc|sys|run|var\/run|etc\/localtime|etc\/timezone)(\/|$)|\.sock$/;

/** Returns the host paths and the named volumes to which the task can write. */
export function writableMountsOf(config: JsonObject): string[] {
  const entries = (name: string): unknown[] => [config[name] ?? []].flat();
  const volumes = entries("volumes")
    .filter((entry) => typeof entry === "string")
    .map((entry) => {
      const [source, , options] = entry.split(":");
      return { source, options: options?.split(","), type: config["volume_driver"] ? "volume" : "bind" };
    });
  const mounts = [...volumes, ...entries("mount"), ...entries("mounts")].map((mount) => (mount ?? {}) as JsonObject);
  return mounts.flatMap(({ source, type = "volume", readonly, options }) => {
    const isReadOnly = readonly === true || readonly === "true" || [options].flat().includes("ro");
    if (typeof source !== "string" || source === "" || isReadOnly || HOST_INTERFACE.test(source)) return [];
    return type === "volume" || (type === "bind" && isOutsideAllocation(source)) ? source : [];
  });
}

/** A relative path begins in the task's directory, which is in the allocation's. Other variables can hold any path. */
function isOutsideAllocation(path: string): boolean {
  return !ALLOCATION_DIRECTORY.test(path) && /^(\/|\$\{|\.\.\/\.\.)/.test(posix.normalize(path));
}
