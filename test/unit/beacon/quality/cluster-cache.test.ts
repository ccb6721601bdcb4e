import { ClusterCache } from "../../../../src/beacon/quality/cluster-cache.js";
import { withPeerMeasurements } from "../../../../src/beacon/quality/peer-measurements.js";
import { measuredLinks } from "../../../../src/beacon/quality/links.js";
import { reputationHash } from "../../../../src/beacon/quality/reputation-document.js";
import { reputationsOf } from "../../../../src/beacon/quality/reputation.js";
import { linkReportAbout, linkedView } from "../../../harness/links.js";
import { mesh } from "../../../harness/observers.js";
import { NOW_MS } from "../../../harness/records.js";

describe("ClusterCache", () => {
  test("keeps the links of a listing, and computes those of any other list of views", () => {
    const cache = new ClusterCache();
    const views = [linkedView(1, [linkReportAbout(2), linkReportAbout(3)]), linkedView(2, []), linkedView(3, [])];
    const listing = withPeerMeasurements(views, NOW_MS, cache);
    expect(listing).toEqual(withPeerMeasurements(views, NOW_MS));
    expect(cache.links(listing, NOW_MS)).toEqual(measuredLinks(views, NOW_MS));
    expect(cache.links([...listing], NOW_MS)).toBe(cache.links(listing, NOW_MS));
    expect(cache.links(listing.slice(0, 2), NOW_MS)).toHaveLength(1);
  });

  test("computes the reputations and their hash again only if the records or the rules change", () => {
    const cache = new ClusterCache();
    const records = { states: mesh(5, () => ({ received: 64 })), rotations: [] };
    const first = cache.reputations(records);
    expect(cache.reputations({ ...records, states: [...records.states] })).toBe(first);
    expect(cache.reputationHash(records)).toBe(reputationHash(first));
    expect(cache.reputations({ ...records, rules: 1 })).not.toBe(first);
    const states = mesh(5, () => ({ received: 32 }));
    expect(cache.reputationHash({ states, rotations: [] })).toBe(reputationHash(reputationsOf(states)));
  });
});
