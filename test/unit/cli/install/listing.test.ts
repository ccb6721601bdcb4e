/** Tests the list of nodes with which an install ends. */
import { withPeerMeasurements } from "../../../../src/beacon/quality/peer-measurements.js";
import { listingText } from "../../../../src/cli/install/views/listing.js";
import { linkedView, linkReportAbout } from "../../../harness/links.js";
import { NOW_MS } from "../../../harness/records.js";

describe("listingText", () => {
  test("shows a node's latency only when all of its links are measured", () => {
    const views = [
      linkedView(1, [linkReportAbout(2), linkReportAbout(3)]),
      linkedView(2, [linkReportAbout(1)]),
      linkedView(3, [linkReportAbout(1)]),
    ];
    const text = listingText(withPeerMeasurements(views, NOW_MS), 8, { columns: Infinity, color: false }, NOW_MS);
    expect(text.match(/^node-\d(?= .* 10\.00)/gm)).toEqual(["node-1"]);
    expect(text).toContain("node-2 and node-3 are not measured yet");
  });
});
