import { digestKey, digestPrefix, parseDigests } from "../../../../src/beacon/records/record-digest.js";
import { type NodeState } from "../../../../src/beacon/records/record.js";
import { verifiedState, workload } from "../../../harness/records.js";

const digestOf = (fields: Partial<NodeState>) =>
  parseDigests([digestKey(verifiedState({ node: "n1", ...fields }))]).get("n1");

describe("digestKey", () => {
  const plain = digestOf({});

  test("changes the ports hash only for a workload with host ports", () => {
    expect(digestOf({ workloads: [workload(1)] })).toEqual(plain);
    const serving = digestOf({ workloads: [{ ...workload(1), endpoints: [{ address: "192.0.2.17", port: 8_080 }] }] });
    expect(serving?.ports).not.toBe(plain?.ports);
    expect(serving?.contact).toBe(plain?.contact);
  });

  test("changes the contact hash with the scan MTU", () => {
    const contacts = [plain, digestOf({ scanMtu: 1_500 }), digestOf({ scanMtu: 9_000 })].map((one) => one?.contact);
    expect(new Set(contacts).size).toBe(3);
  });
});

describe("parseDigests", () => {
  test("ignores the faults key of a node that has no digest key", () => {
    expect(parseDigests([`${digestPrefix("n1")}faults.0123abcd`]).size).toBe(0);
  });
});
