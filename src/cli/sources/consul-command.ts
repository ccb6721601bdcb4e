/** The base class of the commands that always talk to Consul, and never to a sidecar. */
import { Flags } from "@oclif/core";
import type { ConsulConnection } from "../../agents/consul/connect.js";
import { PlainCommand } from "../command/plain-command.js";
import { openConsul } from "./source.js";

export const consulFlags = {
  datacenter: Flags.string({
    summary: "Datacenter to write to. Default: the Consul agent's datacenter.",
    helpValue: "NAME",
  }),
};

export abstract class ConsulCommand extends PlainCommand {
  /**
   * Runs `act` with a Consul client, and closes the client afterwards. Rejects with ConsulError, SettingsError or the
   * error of `act`.
   */
  protected async withConsul<T>(
    given: string | undefined,
    act: (consul: ConsulConnection, datacenter: string) => Promise<T>,
  ): Promise<T> {
    const { consul, datacenter } = await openConsul(given);
    try {
      return await act(consul, datacenter ?? (await consul.self()).datacenter);
    } finally {
      consul.close();
    }
  }
}
