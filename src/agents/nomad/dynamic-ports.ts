/** Reads from a task group how its dynamic ports are reached, and which of them the peers may call (features/reach/). */
import * as json from "../../base/json/json-fields.js";

export interface DynamicPort {
  label: string;
  /** True if the client forwards the port to a container. Such a port can be open while the host's own are closed. */
  isForwarded: boolean;
  /** True if a sidecar may offer the port to its peers. */
  isCallable: boolean;
}

const portLabel = json.at("PortLabel", json.stringOrEmpty);
const check = json.object({
  portLabel,
  type: json.at("Type", json.stringOrEmpty),
  isTls: json.at("Protocol", json.equals("https")),
});
const services = json.at(
  "Services",
  json.arrayOrEmpty(
    json.object({
      portLabel,
      checks: json.at("Checks", json.arrayOrEmpty(check)),
      connect: json.at("Connect", json.lenient(json.anyObject)),
    }),
  ),
);
const task = json.object({
  services,
  driver: json.at("Driver", json.stringOrEmpty),
  networkMode: json.at("Config.network_mode", json.stringOrEmpty),
  // Nomad's servers do not validate a driver's configuration.
  ports: json.at("Config.ports", json.lenient(json.anyArray)),
});
const network = json.object({
  mode: json.at("Mode", json.stringOrEmpty),
  ports: json.at(
    "DynamicPorts",
    json.arrayOrEmpty(
      json.object({ label: json.at("Label", json.string), hostNetwork: json.at("HostNetwork", json.textOrAbsent) }),
    ),
  ),
});
const taskGroup = json.object({
  services,
  networks: json.at("Networks", json.arrayOrEmpty(network)),
  tasks: json.at("Tasks", json.arrayOrEmpty(task)),
});

/**
 * Returns a group's dynamic ports on the default host network. Throws RecordError if the group is malformed.
 *
 * Only a port with a plain HTTP check is callable, because a bare handshake harms others: MariaDB locks a host out after
 * 100 of them, and TLS servers log each one. Connect's ports lead to a proxy, and are often closed on purpose.
 */
export function dynamicPortsOf(group: unknown): DynamicPort[] {
  const { services: ofGroup, networks, tasks } = taskGroup.read(group);
  const [{ mode = "", ports = [] } = {}] = networks;
  const all = [...ofGroup, ...tasks.flatMap((one) => one.services)];
  const checked = all.flatMap((service) =>
    service.checks
      .filter(({ type, isTls }) => type === "http" && !isTls)
      .map((one) => one.portLabel || service.portLabel),
  );
  const usesConnect = all.some(({ connect }) => connect !== undefined);
  const published = tasks
    .filter(({ driver, networkMode }) => (driver === "docker" || driver === "podman") && networkMode !== "host")
    .flatMap((one) => one.ports ?? []);
  // Whether a CNI network of the operator's forwards any port depends on its plugins.
  const isOwnCni = mode.startsWith("cni/");
  return ports
    .filter(({ hostNetwork = "default" }) => hostNetwork === "default")
    .map(({ label }) => {
      const isForwarded = mode === "bridge" || isOwnCni || published.includes(label);
      return { label, isForwarded, isCallable: isForwarded && !isOwnCni && !usesConnect && checked.includes(label) };
    });
}
