import { type NodeView } from "../../../../src/beacon/trust/node-view.js";
import { FormerStates } from "../../../../src/sidecar/view/former-states.js";
import { NOW_MS, state } from "../../../harness/records.js";

describe("FormerStates", () => {
  test("keeps only the 32 newest states of nodes that have vanished", () => {
    const otherFaults = [{ peer: "other", fault: { what: "no-answer", sinceMs: NOW_MS - 60_000 } }] as const;
    const names = Array.from({ length: 34 }, (_, i) => `n${String(i)}`);
    const views = names.map((name, i) => {
      const record = state({ node: name, issuedAtMs: NOW_MS - i, otherFaults });
      return { name, trust: "pinned", state: { record } } as NodeView;
    });
    const former = new FormerStates();
    former.update(views.reverse(), NOW_MS);
    expect(former.update([], NOW_MS).map(({ node }) => node)).toEqual(names.slice(0, 32));
  });
});
