import { array, count, lenient, object, optional, text } from "../../../../src/beacon/json/json-fields.js";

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
