/** Warns of clients in another region than a policy's target. The blocks of `--spread` treat all far clients alike. */
import { timeText } from "../../../base/text/figure-text.js";
import type { Decision } from "../../../policy/decide.js";
import { listOf } from "../../placement/targets/wording.js";

/** The zones of one region are closer than this. */
const REGION_RTT_US = 10_000;

/**
 * `decision` is from `decideForRanks`, and `nodes` has the Consul names of the clients to which the spread can send work.
 * Returns undefined if none of them is known to be in another region.
 */
export function otherRegionWarning(decision: Decision, nodes: ReadonlySet<string>): string | undefined {
  const remote = decision.table.candidates
    .filter(({ node }) => nodes.has(node))
    .map(({ node, links }) => ({ node, rttUs: Math.max(0, ...links.map(({ latencyUs = 0 }) => latencyUs)) }))
    .filter(({ rttUs }) => rttUs > REGION_RTT_US);
  if (remote.length === 0) return undefined;
  const names = listOf(remote.map(({ node }) => node));
  const distance = timeText(Math.max(...remote.map(({ rttUs }) => rttUs)));
  const [are, them] = remote.length === 1 ? ["is", "it"] : ["are up to", "them"];
  return (
    `${names} ${are} ${distance} from the policy's target, probably in another region, ` +
    "and the job's spread can send allocations there. " +
    `To leave ${them} out, use a constraint or \`datacenters\` in the job, or render its blocks with --no-spread.`
  );
}
