/**
 * Tests STAMP interoperability in both directions, with two other implementations. Scapy (test/harness/scapy-peer.py)
 * is third-party and has only the unauthenticated mode. test/harness/stamp-peer.c has both modes. It is ours, but was
 * written from the RFC and shares no code with the prober.
 */
import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { promisify } from "node:util";
import { jest } from "@jest/globals";
import { missing, testUnless } from "../harness/needs.js";
import { ProberBench } from "../harness/prober-bench.js";
import { tempDir } from "../harness/temp-dir.js";

jest.setTimeout(60_000);

/**
 * A peer program takes these arguments: mode, address, port, the probe count if it sends, and the key if one is used.
 */
interface Peer {
  run: (args: readonly string[]) => readonly [command: string, args: readonly string[]];
  /** The reason why the peer cannot run on this machine, or null. */
  absent: string | null;
  modes: [name: string, address: string, authenticated: boolean][];
  /** The value 0 selects the shortest packet that the mode allows. */
  packetBytes: number;
}

const folder = tempDir("stamp-peer-");
const program = join(folder, "stamp-peer");
const keyHex = "00112233445566778899aabbccddeeff0123456789abcdef0123456789abcdef";
const key = Buffer.from(keyHex, "hex");
const withoutCompiler = missing("cc", "/usr/include/stdio.h");

beforeAll(() => {
  if (withoutCompiler === null)
    execFileSync("cc", ["-O2", "-Wall", "-Werror", "-o", program, join(process.cwd(), "test/harness/stamp-peer.c")]);
});

const unauthenticatedModes: Peer["modes"] = [
  ["unauthenticated over IPv4", "127.0.0.1", false],
  ["unauthenticated over IPv6", "::1", false],
];
const peers: Record<string, Peer> = {
  Scapy: {
    // Debian installs Scapy for its own Python, which may not be the first on the PATH.
    run: (args) => ["/usr/bin/python3", [join(process.cwd(), "test/harness/scapy-peer.py"), ...args]],
    absent: missing("/usr/bin/python3", "/usr/lib/python3/dist-packages/scapy"),
    modes: unauthenticatedModes,
    packetBytes: 0,
  },
  "a STAMP peer written in C": {
    run: (args) => [program, args],
    absent: withoutCompiler,
    packetBytes: 200,
    modes: [
      ...unauthenticatedModes,
      ["authenticated over IPv4", "127.0.0.1", true],
      ["authenticated over IPv6", "::1", true],
    ],
  },
};

describe.each(Object.entries(peers))("STAMP interoperability with %s", (_name, { run, absent, modes, packetBytes }) => {
  const each = testUnless(absent).each(modes);

  each("our sender measures its reflector: %s", async (_name, address, authenticated) => {
    const peer = spawn(...run(["reflect", address, "0", ...(authenticated ? [keyHex] : [])]), {
      stdio: ["ignore", "pipe", "inherit"],
    });
    const [line] = (await once(peer.stdout, "data")) as [Buffer];
    const bench = new ProberBench({ packetBytes });
    await bench.prober.start();
    const target = { id: "peer", address, port: Number(line.toString()), reflector: "stateful" as const };
    bench.prober.setPeers({ targets: [{ ...target, ...(authenticated ? { key } : {}) }], senders: [] });
    await bench.untilCounted("peer", 30);
    await bench.prober.stop();
    peer.kill();
    const report = bench.lastReport;
    expect(report?.outgoing[0]?.summary).toMatchObject({ lost: 0, lossRatio: 0 });
    expect(report?.outgoing[0]?.summary.rtt?.minUs).toBeGreaterThan(0);
    expect(Object.values(report?.sender.refused ?? { none: 1 }).every((count) => count === 0)).toBe(true);
  });

  each("our reflector replies to its sender: %s", async (_name, address, authenticated) => {
    const bench = new ProberBench({ listen: [{ address, port: 0 }] });
    const [endpoint] = await bench.prober.start();
    bench.prober.setPeers({
      targets: [],
      senders: [{ id: "peer", address, ...(authenticated ? { key } : {}) }],
    });
    const args = run(["send", address, String(endpoint?.port), "30", ...(authenticated ? [keyHex] : [])]);
    const { stdout } = await promisify(execFile)(...args);
    await bench.prober.stop();
    const lines = stdout
      .trim()
      .split("\n")
      .map((text) => text.split(" ").map(Number));
    expect(lines.map(([sequence, reflectorSequence]) => [sequence, reflectorSequence])).toEqual(
      Array.from({ length: 30 }, (_, index) => [index, index]),
    );
    for (const [, , rttNs = 0, residenceNs = 0] of lines) {
      expect(residenceNs).toBeGreaterThan(0);
      expect(rttNs).toBeGreaterThan(0);
      expect(rttNs).toBeLessThan(2e9);
    }
    expect(bench.lastReport?.reflector).toMatchObject({ answered: 30 });
  });
});
