/** Models the marks in Consul's catalog. test/contract/consul-acl.test.ts checks the real calls. */
import { ConsulError, type NodeCheck } from "../../src/agents/consul/api.js";
import { type ConsulMarks, maintenanceCheckId, type Mark } from "../../src/agents/consul/marks.js";

export class ModelMarks implements ConsulMarks {
  /** True if the token has service:write. */
  isAllowed = false;
  /** A call fails with the error code that it has here. */
  readonly failures = new Map<"add" | "remove", ConsulError["code"]>();
  /** The IDs of the services of each call that has added marks. */
  readonly added: (readonly string[])[] = [];
  #marks: Mark[] = [];

  /** Consul deletes a mark together with its service, so `isRegistered` says which services still exist. */
  constructor(private readonly isRegistered: (serviceId: string) => boolean = () => true) {}

  get present(): Mark[] {
    return (this.#marks = this.#marks.filter(({ serviceId }) => this.isRegistered(serviceId)));
  }

  checksOn(node: string): NodeCheck[] {
    return this.present
      .filter((mark) => mark.node === node)
      .map(({ serviceId }) => ({
        id: maintenanceCheckId(serviceId),
        name: "Mark",
        serviceId,
        status: "critical",
        isMark: true,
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
    this.#marks = this.#marks.filter((mark) => mark.serviceId !== serviceId);
  }

  #failIfAsked(call: "add" | "remove"): void {
    const code = this.failures.get(call);
    if (code !== undefined) throw new ConsulError(code, call, `${call}: ${code}`);
  }
}
