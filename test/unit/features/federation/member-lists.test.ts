/** Checks how a federation server reloads its allow-lists when a file is newer, unusable or expired. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type AllowList, ALLOW_LIST, allowListDocument } from "../../../../src/beacon/trust/allow-list.js";
import { verifyStatement, signRecord } from "../../../../src/beacon/records/envelope.js";
import { MemberLists } from "../../../../src/features/federation/member-lists.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { keyOf } from "../../../harness/usage.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { manualClock } from "../../../harness/manual-clock.js";

const operator = identity(77);
let dir: string;
const clock = manualClock(NOW_MS);
let logged: string[];
beforeEach(() => {
  dir = tempDir("member-lists-");
  [clock.ms, logged] = [0, []];
});

const path = () => join(dir, "dc1.list");
function writeList(fields: Partial<AllowList> = {}, by = operator): void {
  const list = {
    datacenter: "dc1",
    serial: 1,
    issuedAtMs: NOW_MS,
    nodes: [{ node: "node-1", publicKey: keyOf(identity(1)) }],
    ...fields,
  };
  const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, list, by));
  if (!opened.ok) throw new Error(opened.detail);
  writeFileSync(path(), allowListDocument(opened.signed));
}
const lists = () =>
  new MemberLists({
    paths: [path()],
    operators: new Set([keyOf(operator)]),
    clock,
    logger: {
      info: (_, message) => logged.push(message),
      error: (fields, message) => logged.push(`${(fields as { reason: string }).reason} | ${message}`),
    },
  });
const serial = (of: MemberLists) => of.current[0]?.serial;

describe("MemberLists", () => {
  test("uses a newer list from the next reload on, and logs it once", () => {
    writeList();
    const members = lists();
    expect(members.reload()).toBe(false);
    writeList({ serial: 2, nodes: [] });
    expect([members.reload(), serial(members), members.reload()]).toEqual([true, 2, false]);
    expect(logged).toEqual(["using a newer allow-list"]);
  });

  test.each<[string, () => void, RegExp]>([
    [
      "an older list",
      () => writeList({ serial: 4 }),
      /has serial 4, which is not newer than the current list's serial 5/,
    ],
    ["a different list with the same serial", () => writeList({ serial: 5, issuedAtMs: NOW_MS + 1 }), /has serial 5/],
    ["another datacenter's list", () => writeList({ serial: 6, datacenter: "dc2" }), /is for datacenter dc2/],
    [
      "signed by a key that is not an operator's",
      () => writeList({ serial: 6 }, identity(5)),
      /which is not an --operator-key/,
    ],
    ["an expired list", () => writeList({ serial: 6, expiresAtMs: NOW_MS - 1 }), /has expired/],
    ["not a list", () => writeFileSync(path(), "{}"), /is not a signed allow-list/],
    ["missing", () => rmSync(path()), /does not exist/],
  ])("keeps the previous list and logs the reason once if the file is %s", (_, change, reason) => {
    writeList({ serial: 5 });
    const members = lists();
    change();
    expect([members.reload(), members.reload(), serial(members)]).toEqual([false, false, 5]);
    expect(logged).toEqual([expect.stringMatching(reason)]);
    writeList({ serial: 7 });
    expect([members.reload(), serial(members)]).toEqual([true, 7]);
  });

  test("logs a missing file again if it came back unchanged in between", () => {
    writeList();
    const members = lists();
    for (const change of [() => rmSync(path()), writeList, () => rmSync(path())]) {
      change();
      members.reload();
    }
    expect(logged).toEqual([expect.stringMatching(/does not exist/), expect.stringMatching(/does not exist/)]);
  });

  test("empties a list that expires while the server runs", () => {
    writeList({ expiresAtMs: NOW_MS + 1_000 });
    const members = lists();
    clock.ms += 2_000;
    expect([members.reload(), members.current[0]?.nodes, members.reload()]).toEqual([true, [], false]);
  });

  test("throws an error that names the file if a list is unusable at the start", () => {
    writeFileSync(path(), "{}");
    expect(lists).toThrow(/--admit: .*dc1\.list is not a signed allow-list/);
  });
});
