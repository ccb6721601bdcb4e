/** Models the marks in Consul's catalog. test/contract/consul-acl.test.ts checks the real calls. */
import { ConsulError, type NodeCheck, type ReadResult, type ServiceInstance } from "../../src/agents/consul/api.js";
import { type ConsulMarks, maintenanceCheckId, type Mark } from "../../src/agents/consul/marks.js";

interface ModelService {
  id: string;
  name: string;
  checks: readonly (readonly [name: string, status: NodeCheck["status"]])[];
}

export class ModelMarks implements ConsulMarks {
  /** True if the token has service:write. */
  isAllowed = false;
  /** A call fails with the error code that it has here. */
  readonly failures = new Map<"add" | "remove", ConsulError["code"]>();
  /** The IDs of the services of each call that has added marks. */
  readonly added: (readonly string[])[] = [];
  #marks: Mark[] = [];
  /** An operator's maintenance checks, which have the IDs of marks. */
  readonly #maintained: Mark[] = [];

  constructor(private readonly services: () => readonly ModelService[] = () => []) {}

  /** Consul deletes a mark together with its service. */
  get present(): Mark[] {
    return (this.#marks = this.#marks.filter(({ serviceId }) => this.services().some(({ id }) => id === serviceId)));
  }

  /** Does what `consul maint -enable -service` does. */
  beginMaintenance(node: string, serviceId: string): void {
    this.#marks = this.#marks.filter((mark) => mark.serviceId !== serviceId);
    this.#maintained.push({ node, serviceId });
  }

  endMaintenance(): void {
    this.#maintained.length = 0;
  }

  async serviceInstances(service: string) {
    const instances = this.services()
      .filter(({ name }) => name === service)
      .map(({ id: serviceId, checks }) => {
        const maintenance = this.#maintained.filter((one) => one.serviceId === serviceId);
        const all = [...checks, ...maintenance.map(() => [maintenanceCheckId(serviceId), "maintenance"])];
        return { serviceId, checks: all.map(([id, status]) => ({ id, status })) };
      });
    return { value: instances } as ReadResult<ServiceInstance[]>;
  }

  checksOn(node: string): NodeCheck[] {
    return [...this.present, ...this.#maintained]
      .filter((mark) => mark.node === node)
      .map((mark) => ({
        id: maintenanceCheckId(mark.serviceId),
        name: "Service Maintenance Mode",
        serviceId: mark.serviceId,
        status: "critical",
        isMark: !this.#maintained.includes(mark),
      }));
  }

  /** Does what a full sync of each node's agent does. */
  syncAgents(): void {
    this.#marks = [];
  }

  async mayMark(): Promise<boolean> {
    return this.isAllowed;
  }

  async addMarks(node: string, serviceIds: readonly string[]): Promise<void> {
    this.#failIfAsked("add");
    this.added.push(serviceIds);
    this.#marks.push(...serviceIds.map((serviceId) => ({ node, serviceId })));
  }

  async marks(): Promise<Mark[]> {
    return this.present;
  }

  async removeMark({ serviceId }: Mark): Promise<void> {
    this.#failIfAsked("remove");
    if (this.#maintained.some((one) => one.serviceId === serviceId)) this.endMaintenance();
    this.#marks = this.#marks.filter((mark) => mark.serviceId !== serviceId);
  }

  #failIfAsked(call: "add" | "remove"): void {
    const code = this.failures.get(call);
    if (!this.isAllowed) throw new ConsulError("permission", call, `${call}: Permission denied`);
    if (code !== undefined) throw new ConsulError(code, call, `${call}: ${code}`);
  }
}
