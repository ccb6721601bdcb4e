import {
  array,
  count,
  lenient,
  object,
  optional,
  text,
  at,
  jsonString,
  mapOf,
  validItems,
} from "../../../../src/base/json/json-fields.js";

const table = object({ nodeNames: array(text), inner: optional(object({ sent: count })), hint: lenient(count) });

describe("object", () => {
  test("keeps the names of JSON, and leaves out unknown fields and invalid lenient ones", () => {
    expect(table.read({ nodeNames: ["a"], hint: "7", later: 1 })).toStrictEqual({ nodeNames: ["a"] });
  });

  test.each([
    [{ nodeNames: "ab" }, "nodeNames: is not a list"],
    [{ nodeNames: [7] }, "nodeNames: is not a text"],
    [{ nodeNames: [], inner: null }, "inner: is not an object"],
    [{ nodeNames: [], inner: {} }, "inner.sent: is not a number"],
    [{ nodeNames: [], inner: { sent: 1.5 } }, "inner.sent: is not a count"],
  ])("refuses %j, and names the field", (value, message) => {
    expect(() => table.read(value)).toThrow(message);
  });
});

describe("at", () => {
  const node = object({ id: at("ID", text), cores: at("Resources.Cpu.Cores", optional(count)) });

  test("reads a nested field under the table's name", () => {
    expect(node.read({ ID: "a", Resources: { Cpu: { Cores: 4 } } })).toStrictEqual({ id: "a", cores: 4 });
  });

  test.each([undefined, null, { Cpu: null }])("takes %j on the way for an empty object", (Resources) => {
    expect(node.read({ ID: "a", Resources })).toStrictEqual({ id: "a" });
  });

  test.each([
    [{ Cpu: [] }, "Resources.Cpu: is not an object"],
    [{ Cpu: { Cores: 0.5 } }, "Resources.Cpu.Cores: is not a count"],
  ])("refuses %j, and names the path in JSON", (Resources, message) => {
    expect(() => node.read({ ID: "a", Resources })).toThrow(message);
  });
});

test("validItems: skips only the invalid items", () => {
  expect(validItems(count).read([0, "1", null, 3])).toEqual([0, 3]);
});

test("mapOf: keeps __proto__ as a plain key", () => {
  expect([...jsonString(mapOf(text)).read('{"__proto__":"a"}')]).toEqual([["__proto__", "a"]]);
});
