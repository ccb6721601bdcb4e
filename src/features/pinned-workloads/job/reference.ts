/**
 * Parses an image reference, which says what to run and with which Nomad driver. In `DRIVER://…` the scheme names the
 * driver. A reference without a scheme is a Docker image. docs/how-to/spawn-a-workload.md has the full table.
 *
 *   nginx:1.27                                  docker://nginx:1.27          podman://docker.io/library/nginx:1.27
 *   exec:///usr/bin/python3?arg=-m&arg=http.server                           raw_exec:///usr/bin/sleep?arg=60
 *   java:///usr/share/java/app.jar?arg=x&jvm=-Xmx128m                        qemu:///images/alpine.qcow2
 * java:///app.jar?artifact=https://host/app.jar                            (Nomad downloads it into the task's
 * directory)
 */
import { invalidFieldError } from "../../placement/placement-error.js";

export const DRIVERS = ["docker", "exec", "raw_exec", "java", "podman", "qemu"] as const;
export type Driver = (typeof DRIVERS)[number];

export interface ImageReference {
  driver: Driver;
  /** The target is an image name for Docker and Podman, and a file path for the other drivers. */
  target: string;
  args: string[];
  jvmArgs: string[];
  /** Nomad downloads these URLs into the task's `local` directory. */
  artifacts: string[];
}

const CONTAINER_DRIVERS: ReadonlySet<Driver> = new Set(["docker", "podman"]);
const QUERY_PARAMETERS: ReadonlySet<string> = new Set(["arg", "args", "jvm", "artifact"]);

/** Lower-cases the scheme and adds missing slashes: `RAW_EXEC:/bin/sleep` becomes `raw_exec:///bin/sleep`. */
export function normalizeReference(text: string): string {
  const [, scheme = "", rest = ""] = /^([a-z_]+):\/(.*)$/is.exec(text) ?? [];
  const driver = DRIVERS.find((name) => name === scheme.toLowerCase());
  return driver === undefined ? text : `${driver}:/${rest.startsWith("/") ? "" : "//"}${rest}`;
}

/** Throws PlacementError `invalid` if the reference is malformed. */
export function parseImageReference(imageRef: string): ImageReference {
  const [, scheme = "docker", rest = imageRef] = /^([a-z][a-z0-9_+.-]*):\/\/(.*)$/.exec(imageRef) ?? [];
  const driver = DRIVERS.find((name) => name === scheme);
  if (driver === undefined)
    throw invalidFieldError(
      "image_ref",
      `has the unknown driver ${scheme}://. Use ${DRIVERS.map((name) => `${name}://`).join(", ")}, or only the name of a Docker image`,
    );
  const [path = "", ...query] = rest.split("?");
  const parameters = [...new URLSearchParams(query.join("?"))];
  const unknown = parameters.find(([name]) => !QUERY_PARAMETERS.has(name));
  if (unknown !== undefined)
    throw invalidFieldError(
      "image_ref",
      `has the unknown parameter ${JSON.stringify(unknown[0])}. Use ${[...QUERY_PARAMETERS].join(", ")}`,
    );
  const all = (...names: string[]) => parameters.filter(([name]) => names.includes(name)).map(([, value]) => value);
  const artifacts = all("artifact");
  if (artifacts.some((source) => !/^https?:\/\//.test(source)))
    throw invalidFieldError("image_ref", "has an artifact that is not an http or https URL");
  return {
    driver,
    target: CONTAINER_DRIVERS.has(driver) ? parseImageName(path, driver) : parsePath(path, artifacts.length > 0),
    args: all("arg", "args"),
    jvmArgs: all("jvm"),
    artifacts,
  };
}

const IMAGE_NAME_COMPONENT = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*";
/**
 * An image name follows Docker's grammar (distribution/reference): optional registry, name, optional tag and digest.
 */
const IMAGE_NAME = new RegExp(
  `^(?:[A-Za-z0-9.-]+(?::\\d+)?/)?${IMAGE_NAME_COMPONENT}(?:/${IMAGE_NAME_COMPONENT})*(?::\\w[\\w.-]{0,127})?(?:@[\\w+.-]+:[0-9a-f]+)?$`,
);
/** Podman also takes images from files, such as `oci-archive:/images/web.tar`. */
const IMAGE_ARCHIVE = /^[a-z-]+:\/[\w.:/@-]+$/;

function parseImageName(name: string, driver: Driver): string {
  if (IMAGE_NAME.test(name) || (driver === "podman" && IMAGE_ARCHIVE.test(name))) return name;
  throw invalidFieldError(
    "image_ref",
    `${JSON.stringify(name)} is not a valid image name. Write it in lower case, with a tag if you want one, such as nginx:1.27`,
  );
}

/**
 * Validates and decodes a path. A downloaded artifact gets a path in the task's `local` directory, where Nomad puts it.
 */
function parsePath(path: string, isArtifact: boolean): string {
  let decoded: string;
  try {
    decoded = decodeURIComponent(path);
  } catch {
    throw invalidFieldError("image_ref", "has a % that does not begin a valid escape such as %20");
  }
  if (!decoded.startsWith("/") || decoded === "/" || decoded.includes("\0") || decoded.split("/").includes("..")) {
    throw invalidFieldError(
      "image_ref",
      "must have an absolute path without .. after the scheme, such as exec:///usr/bin/env",
    );
  }
  return isArtifact ? `local${decoded}` : decoded;
}
