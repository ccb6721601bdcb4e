import Long from "long";
import { vistaraJson } from "../../../../src/api/messages/vistara-json.js";

describe("vistaraJson", () => {
  test("writes a 64-bit integer as a number, omits empty bytes, and keeps an empty element of a list", () => {
    const message = { timestamp: Long.fromNumber(2 ** 40), signature: new Uint8Array(), tags: ["a", "", "b"] };
    expect(vistaraJson(message)).toEqual({ timestamp: 2 ** 40, tags: ["a", "", "b"] });
  });
});
