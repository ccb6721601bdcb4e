/**
 * The allow-lists that a federation admits: newer ones count, others leave the one before, and an end is an end.
 */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type AllowList, ALLOW_LIST, allowListDocument } from "../../../../src/beacon/trust/allow-list.js";
import { verifyStatement, signRecord } from "../../../../src/beacon/records/envelope.js";
import { MemberLists } from "../../../../src/features/federation/member-lists.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { keyOf } from "../../../harness/usage.js";

const operator = identity(77);
let dir: string;
let nowMs: number;
let logged: string[];
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "member-lists-"));
  [nowMs, logged] = [NOW_MS, []];
});
afterEach(() => rmSync(dir, { recursive: true, force: true }));

const path = () => join(dir, "dc1.list");
function put(fields: Partial<AllowList> = {}, by = operator): void {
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
    clock: { nowMs: () => nowMs },
    logger: {
      info: (_, message) => logged.push(message),
      error: (fields, message) => logged.push(`${(fields as { reason: string }).reason} | ${message}`),
    },
  });
const serial = (of: MemberLists) => of.current[0]?.serial;

test("a newer list counts from the next look on, and is said once", () => {
  put();
  const members = lists();
  expect(members.reload()).toBe(false);
  put({ serial: 2, nodes: [] });
  expect([members.reload(), serial(members), members.reload()]).toEqual([true, 2, false]);
  expect(logged).toEqual(["using a newer allow-list"]);
});

test.each<[string, () => void, RegExp]>([
  ["an older one", () => put({ serial: 4 }), /has serial 4; the list that counts has 5/],
  ["another of the same serial", () => put({ serial: 5, issuedAtMs: NOW_MS + 1 }), /has serial 5/],
  ["another datacenter's", () => put({ serial: 6, datacenter: "dc2" }), /is for datacenter dc2/],
  ["one that somebody else signed", () => put({ serial: 6 }, identity(5)), /which is not an --operator-key/],
  ["one that is over", () => put({ serial: 6, expiresAtMs: NOW_MS - 1 }), /has expired/],
  ["no list", () => writeFileSync(path(), "{}"), /is not a signed allow-list/],
  ["nothing", () => rmSync(path()), /does not exist/],
])("%s leaves the one before it, and the reason is said once", (_, change, reason) => {
  put({ serial: 5 });
  const members = lists();
  change();
  expect([members.reload(), members.reload(), serial(members)]).toEqual([false, false, 5]);
  expect(logged).toEqual([expect.stringMatching(reason)]);
  put({ serial: 7 });
  expect([members.reload(), serial(members)]).toEqual([true, 7]);
});

test("a file that is gone a second time is said again, also if the same list was back in between", () => {
  put();
  const members = lists();
  for (const change of [() => rmSync(path()), put, () => rmSync(path())]) {
    change();
    members.reload();
  }
  expect(logged).toEqual([expect.stringMatching(/does not exist/), expect.stringMatching(/does not exist/)]);
});

test("a list that comes to its end while the server runs names nobody any more", () => {
  put({ expiresAtMs: NOW_MS + 1_000 });
  const members = lists();
  nowMs += 2_000;
  expect([members.reload(), members.current[0]?.nodes, members.reload()]).toEqual([true, [], false]);
});

test("at the start one that cannot be used is an error that names the file", () => {
  writeFileSync(path(), "{}");
  expect(lists).toThrow(/--admit: .*dc1\.list is not a signed allow-list/);
});
