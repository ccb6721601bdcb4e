import Long from "long";
import { legacyJson } from "../../../../src/api/messages/legacy-json.js";

describe("legacyJson", () => {
  test("writes a 64-bit integer as a number, omits empty bytes, and keeps an empty element of a list", () => {
    const message = { timestamp: Long.fromNumber(2 ** 40), signature: new Uint8Array(), tags: ["a", "", "b"] };
    expect(legacyJson(message)).toEqual({ timestamp: 2 ** 40, tags: ["a", "", "b"] });
  });
});
