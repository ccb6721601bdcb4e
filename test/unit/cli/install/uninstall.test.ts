import { NomadError } from "../../../../src/agents/nomad/api.js";
import type { Connections } from "../../../../src/cli/install/connections.js";
import type { HeldClients } from "../../../../src/cli/install/held-clients.js";
import { removeVolumes } from "../../../../src/cli/install/remove/uninstall.js";

describe("removeVolumes", () => {
  test("prints -force only for the volume of a client that Nomad has removed, and does not call that client down", async () => {
    const volumes = {
      named: async () => ["up", "off", "gone"].map((clientId) => ({ id: `volume-of-${clientId}`, clientId })),
      delete: async (id: string) => {
        if (id !== "volume-of-up") throw new NomadError("server", "delete volume", "no path to node");
      },
    };
    const nomad = { volumes, clients: async () => [{ id: "up" }, { id: "off" }] };
    const held = { isHeld: async () => false };
    expect(await removeVolumes({ nomad } as unknown as Connections, held as unknown as HeldClients, false)).toEqual([
      { what: expect.stringContaining("are down"), commands: ["nomad volume delete -type host volume-of-off"] },
      {
        what: expect.stringContaining("has removed"),
        commands: ["nomad volume delete -type host -force volume-of-gone"],
      },
    ]);
  });
});
