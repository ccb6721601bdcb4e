import { writeFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { interfaceNameOf, parseNetDev, readInterfaces } from "../../../../src/sidecar/measure/interfaces.js";
import { notLinux, testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

const HEAD = `Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
`;
const NET_DEV = `${HEAD}    lo: 2776770   11307    0    0    0     0          0         0  2776770   11307    0    0    0     0       0          0
  eth0: 1215645    2751    0    0    0     0          0         0  1782404    4324    0    0    0   427       0          0
wlp0s20f3:18446744073709551615 1 0 0 0 0 0 0 7 1 0 0 0 0 0 0
eth0:1:  10 1 0 0 0 0 0 0 20 1 0 0 0 0 0 0
`;

describe("parseNetDev", () => {
  test("returns each interface's received and sent bytes, without loopback", () => {
    expect(parseNetDev(NET_DEV)).toEqual([
      { name: "eth0", receiveBytes: 1_215_645, transmitBytes: 1_782_404 },
      { name: "wlp0s20f3", receiveBytes: 2 ** 64, transmitBytes: 7 },
      { name: "eth0:1", receiveBytes: 10, transmitBytes: 20 },
    ]);
  });

  test("ignores incomplete lines and never returns NaN, for any text", async () => {
    expect(parseNetDev(`${HEAD}eth0: 1 2 3\neth1: a b c\n:\n`)).toEqual([]);
    await fc.assert(
      fc.property(fc.string(), (text) => {
        for (const { receiveBytes, transmitBytes } of parseNetDev(text))
          expect(Number.isNaN(receiveBytes + transmitBytes)).toBe(false);
      }),
    );
  });
});

describe("readInterfaces", () => {
  test("reads an existing file, and reports a missing one as unmeasured", async () => {
    const folder = tempDir("net-");
    expect(await readInterfaces(join(folder, "dev"))).toMatchObject({
      value: undefined,
      reason: "interfaces-unreadable",
    });
    writeFileSync(join(folder, "dev"), NET_DEV);
    expect((await readInterfaces(join(folder, "dev"))).value).toHaveLength(3);
  });
});

const run = testUnless(notLinux);
run("the kernel's own file is understood", async () => {
  expect(Array.isArray((await readInterfaces()).value)).toBe(true);
});

run("interfaceNameOf: finds the loopback interface, and none for an address that no host can have", () => {
  expect(["127.0.0.1", "224.0.0.1"].map(interfaceNameOf)).toEqual(["lo", undefined]);
});
