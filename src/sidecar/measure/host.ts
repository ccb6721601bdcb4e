/**
 * Checks whether KVM is usable and whether a container engine accepts connections. It opens the device and the sockets,
 * because /dev/kvm can exist without permission to use it, and a socket file can outlive its engine.
 */
import { constants } from "node:fs";
import { open } from "node:fs/promises";
import { createConnection } from "node:net";

export interface HostRuntimePaths {
  kvm: string;
  engineSockets: readonly string[];
}

export interface HostRuntimes {
  kvm: boolean;
  containerEngine: boolean;
}

/**
 * `runtimeDir` is XDG_RUNTIME_DIR, where a rootless engine listens. If `dockerHost` (DOCKER_HOST) names a socket, no other
 * is tried, because a connection starts an engine that systemd activates on demand.
 */
export function defaultHostPaths(runtimeDir?: string, dockerHost = ""): HostRuntimePaths {
  const rootless = runtimeDir === undefined ? [] : [`${runtimeDir}/docker.sock`, `${runtimeDir}/podman/podman.sock`];
  const usual = ["/var/run/docker.sock", "/run/podman/podman.sock", "/run/containerd/containerd.sock", ...rootless];
  const named = /^unix:\/\/(.+)/.exec(dockerHost)?.[1];
  return { kvm: "/dev/kvm", engineSockets: named === undefined ? usual : [named] };
}

/**
 * Never rejects: a device or socket that cannot be opened counts as missing. `connectTimeoutMs` applies to each socket.
 */
export async function detectHostRuntimes(paths: HostRuntimePaths, connectTimeoutMs = 500): Promise<HostRuntimes> {
  const [kvm, ...engines] = await Promise.all([
    canOpenReadWrite(paths.kvm),
    ...paths.engineSockets.map((path) => acceptsConnection(path, connectTimeoutMs)),
  ]);
  return { kvm, containerEngine: engines.includes(true) };
}

async function canOpenReadWrite(path: string): Promise<boolean> {
  try {
    // Without O_NONBLOCK, opening a FIFO or a dead device could block a thread forever.
    const file = await open(path, constants.O_RDWR | constants.O_NONBLOCK);
    await file.close();
    return true;
  } catch {
    return false;
  }
}

function acceptsConnection(socketPath: string, timeoutMs: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = createConnection({ path: socketPath, timeout: timeoutMs });
    const settle = (isAccepted: boolean) => (): void => {
      socket.destroy();
      resolve(isAccepted);
    };
    socket.on("connect", settle(true)).on("error", settle(false)).on("timeout", settle(false));
  });
}
