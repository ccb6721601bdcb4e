import { readCluster } from "../../src/index.js";

describe("readCluster", () => {
  test.each([
    ["consulAddress", "ftp://127.0.0.1:8500"],
    ["consulAddress", "127.0.0.1:85000"],
    ["consulAddress", "not an address"],
    ["datacenter", "dc 1"],
  ])("rejects the %s %j with a code, and names the option", async (option, value) => {
    await expect(readCluster({ [option]: value })).rejects.toMatchObject({
      code: "unreachable",
      message: expect.stringMatching(new RegExp(`^${option}: `)),
    });
  });
});
