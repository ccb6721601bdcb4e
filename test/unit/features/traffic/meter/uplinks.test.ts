import { parseLinks } from "../../../../../src/features/traffic/meter/host-network.js";
import { chooseUplinks } from "../../../../../src/features/traffic/meter/uplinks.js";

/** Builds an entry as iproute2 prints it. A network card has no kind. */
const link = (ifname: string, info_kind?: string, more = {}) => ({ ifname, linkinfo: { info_kind }, ...more });

function choose(links: ReturnType<typeof link>[], { primary = "", configured = [] as string[], hasIp = true } = {}) {
  const interfaces = [...parseLinks(JSON.stringify(links))].map(([name, known]) => ({
    name,
    isPrimary: name === primary,
    hasAddress: !name.startsWith("cali"),
    ...(hasIp && known),
  }));
  const { uplinks, unbilled } = chooseUplinks(interfaces, configured);
  return [uplinks.join(), unbilled.join()];
}

describe("chooseUplinks", () => {
  test.each(["wireguard", "vxlan", "tun", "ip6gretap"])(
    "knows a %s tunnel with any name and the default route",
    (kind) => {
      expect(choose([link("tunnel"), link("eth9", kind)], { primary: "eth9" })).toEqual(["tunnel", "eth9"]);
    },
  );

  test("follows bridges, bonds and VLANs down to what carries their packets", () => {
    const links = [
      link("p1p1", undefined, { master: "lag" }),
      link("lag", "team"),
      link("san", "vlan", { link: "lag", master: "vmbr1" }),
      link("guest", "tun", { master: "vmbr1" }),
      link("vmbr1", "bridge"),
      link("vni7", "vxlan", { master: "overlay" }),
      link("overlay", "bridge"),
    ];
    expect(choose(links, { primary: "overlay" })).toEqual(["p1p1,lag,san,vmbr1", "guest,vni7,overlay"]);
  });

  test("takes a system container's veth, and nothing that leads to the host's own containers", () => {
    const pair = [link("veth1", "veth", { link: "veth2", master: "br-5" }), link("veth2", "veth", { link: "veth1" })];
    const links = [link("lan0", "veth"), link("cali1", "veth"), link("br-5", "bridge"), link("docker0", "bridge")];
    expect(choose([...links, ...pair], { primary: "docker0" })).toEqual(["lan0", ""]);
  });

  test("goes by names and routes if the kinds cannot be read", () => {
    const links = ["ens5", "wan", "lan0", "wg0"].map((name) => link(name));
    expect(choose(links, { primary: "wan", hasIp: false })).toEqual(["ens5,wan", "wg0"]);
  });

  test("takes the configured interfaces that exist, and detects the uplinks if none does", () => {
    const links = [link("eth0"), link("mesh", "wireguard")];
    expect(choose(links, { configured: ["mesh", "eth7"] })).toEqual(["mesh", "eth0"]);
    expect(choose(links, { configured: ["eth7"] })).toEqual(["eth0", "mesh"]);
  });

  test("takes a tunnel that is the only way out, and no name that would break an nft command", () => {
    expect(choose([link("tap0", "tun"), link('a"b')])).toEqual(["tap0", ""]);
  });
});
