import {
  amongOf,
  comparesAcrossPools,
  formatAmong,
  isAmong,
  parseNodeSelector,
} from "../../../../src/policy/file/among.js";
import { readPolicy } from "../../../../src/policy/file/policy-file.js";

const selectorsOf = (...texts: string[]) =>
  amongOf({ tags: ["owner:ops", ...texts.map((text) => `ibrl:among:${text}`)] });

describe("parseNodeSelector", () => {
  test.each([
    ["node.class=compute", "node.class=compute"],
    ["${attr.cpu.arch} == arm64", "attr.cpu.arch=arm64"],
    ["meta.rack != r2, r1,r2", "meta.rack!=r1,r2"],
    ["meta.team=data science", "meta.team=data science"],
  ])("reads %s as %s", (text, expected) => expect(formatAmong(selectorsOf(text))).toBe(expected));

  test.each([
    ["compute", "is not ATTRIBUTE=VALUE"],
    ["node.class=", "is not ATTRIBUTE=VALUE"],
    ["node.class=a,,b", "is not ATTRIBUTE=VALUE"],
    ["attr.cpu.numcores>=4", "is not ATTRIBUTE=VALUE"],
    ["class=compute", "Use node.class"],
    ["meta.=x", "does not use a Nomad attribute"],
    ["meta.unique.ibrl.rank.cheap=1", "cannot select by rank"],
    ["meta.unique.ibrl.side.near-db=far", "cannot select by the near/far side"],
    [`meta.a=${"x".repeat(47)}`, "more than 53 characters"],
  ])("refuses %s", (text, reason) => expect(parseNodeSelector(text)).toEqual(expect.stringContaining(reason)));

  test("makes a policy with an invalid selector invalid", () => {
    const file = { version: 2, name: "p", mode: "enforce", tags: ["ibrl:among:klass=a"] };
    expect(readPolicy(Buffer.from(JSON.stringify(file)))).toMatchObject({ ok: false, problems: [{ path: "tags[0]" }] });
  });
});

describe("isAmong", () => {
  const client = new Map(Object.entries({ "${node.class}": "gpu", "${node.pool}": "edge" }));

  test.each([
    [[], true, false],
    [["node.class=gpu"], true, false],
    [["node.class=cpu,gpu", "meta.rack!=r1"], true, false],
    [["node.class=gpu", "meta.rack=r1"], false, false],
    [["node.class=all"], false, false],
    [["node.pool=all"], true, true],
    [["node.pool!=edge"], false, true],
  ])("with %j is %s, and pools are compared: %s", (texts, matches, crosses) => {
    const selectors = selectorsOf(...texts);
    expect([isAmong(selectors, (name) => client.get(name)), comparesAcrossPools(selectors)]).toEqual([
      matches,
      crosses,
    ]);
  });
});
