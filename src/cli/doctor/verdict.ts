/** Puts the doctor's findings into sentences: what is wrong and where, the evidence, and what to do. */
import { GOSSIP_PORT_TEXT } from "../../beacon/diagnosis/causes/closed-group.js";
import { causesText, noCauseText } from "../../beacon/diagnosis/causes/words.js";
import { type FaultLevel, type FindingKind, KINDS } from "../../beacon/diagnosis/kinds.js";
import { retireAdvice } from "../../beacon/diagnosis/summary/quorum.js";
import { nomadAddressAdvice, tcpFailureText } from "../../beacon/diagnosis/summary/servers.js";
import { NEVER_TESTED } from "../../beacon/diagnosis/summary/test-coverage.js";
import { bytesText, listText, percentBoundText, timeText } from "../../base/text/figure-text.js";
import { groupBy } from "../../base/group-by.js";
import type { TcpFailure } from "../../beacon/records/codecs/link-codec.js";
import { MAX_PEERS_FOR_UDP_WARNINGS } from "../../sidecar/self/agent-faults/warnings.js";
import type { Examination } from "./examine.js";
import { type DoctorFinding, findingsOf, isSilence, type TestedMember } from "./findings.js";
import type { MemberFault } from "./member-test.js";
import { formatTimeSpan, pluralize } from "../terminal/format-values.js";
import { capitalize, deadServersText, hostsText, lostHostsWords } from "../faults/problems.js";
import {
  causeOf,
  causeStatements,
  isMisaddressed,
  type Statement,
  unreachedClients,
  unreachedClientsStatement,
} from "./causes.js";

export interface DoctorVerdict {
  level: FaultLevel | "good" | "unknown";
  /** The worst comes first. */
  statements: Statement[];
  /** A summary of the links that no statement is about. It is the whole answer if there is no statement. */
  summary: string;
  /** What was tested, and what was not. */
  basis: string;
}

export function doctorVerdict(examination: Examination): DoctorVerdict {
  const { members, choice, isInboundBlocked } = examination;
  const unexplained = members.filter((member) => causeOf(member, examination) === undefined);
  const clients = unreachedClients(examination, unexplained);
  const findings = findingsOf(
    unexplained.filter((member) => !clients.includes(member)),
    choice.by === "name",
  );
  const isWarned = examination.warned?.some(({ node }) => node === examination.node) === true;
  const measured = [
    ...(isInboundBlocked === true && !isMisaddressed(examination) && !isWarned ? [inboundStatement(examination)] : []),
    ...(clients.length > 0 ? [unreachedClientsStatement(clients, examination)] : []),
    ...findings.map((finding) => findingStatement(finding, examination)),
    ...serverStatements(examination),
  ];
  const statements = withMissingNodes([...causeStatements(examination, measured), ...measured], examination).sort(
    (a, b) => Number(a.level !== "bad") - Number(b.level !== "bad"),
  );
  const named = new Set([
    ...statements.flatMap(({ nodes }) => nodes),
    ...findings.flatMap(({ peers }) => namesOf(peers)),
  ]);
  const others = statements.some(({ place }) => place === "this-node")
    ? []
    : members.filter(({ name }) => !named.has(name));
  const doubtful = others.filter(({ isInDoubt }) => isInDoubt);
  const good = others.filter(({ isInDoubt, visibleLossRatio }) => !isInDoubt && visibleLossRatio !== undefined);
  const untested = others.length - good.length - doubtful.length;
  const failed = good.filter(({ isFailed }) => isFailed);
  return {
    level: statements[0]?.level ?? (good.length > 0 && good.length === others.length ? "good" : "unknown"),
    statements,
    summary: sentences(
      members.length === 0 && "Consul has no other member to test.",
      doubtful.length > 0 &&
        `${subjectOf(doubtful)} ${doubtful.length === 1 ? "shows" : "show"} signs of a fault that is not confirmed yet.`,
      good.length > 0 && goodLinksText(good.length, examination),
      untested > 0 && `${pluralize(untested, "link")} had too few replies to be judged.`,
      failed.length > 0 &&
        `Consul reports ${subjectOf(failed)} as failed, but this node cannot confirm that. Run \`hypercore doctor\` there too.`,
      measured.some(({ place }) => place === "peer") &&
        "A test from one node cannot show whether the peer or the path to it is faulty. To find out, run the command on another node too.",
    ),
    basis: good.length === 0 ? "" : basisText(good, examination),
  };
}

/** Says what the dead servers mean for Consul, and adds the dead nodes that were not tested because they are no members. */
function withMissingNodes(
  statements: Statement[],
  { deadServers, quorumLacks, missingClients, members, choice, hiddenMembers }: Examination,
): Statement[] {
  // Nodes that the token may not read would count as dead.
  if (hiddenMembers > 0) return statements;
  const dead = deadServers.map(({ node, fault }) => ({ node, ...fault }));
  const completed = statements.map((statement) => ({
    ...statement,
    proof: sentences(
      statement.proof,
      deadServersText(dead.filter(({ node }) => statement.nodes.includes(node))),
      quorumLacks.some((node) => statement.nodes.includes(node)) &&
        `Without ${listText(quorumLacks)}, too few servers are left for Consul's quorum.`,
    ),
  }));
  if (choice.by === "name") return completed;
  const untested = dead.filter(({ node }) => members.every(({ name }) => name !== node));
  const clients = missingClients.map((node) => ({ node }));
  const notReturned = `${clients.length === 1 ? "It has" : "They have"} not returned since an outage of the cluster.`;
  return [...completed, ...downStatement(untested, deadServersText(untested)), ...downStatement(clients, notReturned)];
}

function downStatement(hosts: readonly { node: string }[], proof = ""): Statement[] {
  if (hosts.length === 0) return [];
  const nodes = hosts.map(({ node }) => node);
  const { text, advice } = lostHostsWords("down", hosts);
  const words = { text, proof, advice: sentences(advice, retireAdvice(nodes)) };
  return [{ kind: "no-answer", level: "bad", place: "peer", nodes, ...words }];
}

function goodLinksText(good: number, { members, node }: Examination): string {
  if (members.length === 1) return `The link from ${node} to ${members[0]?.name} is good.`;
  if (good === members.length) return `All ${good} links from ${node} are good.`;
  return `${good} of ${members.length} links from ${node} ${good === 1 ? "is" : "are"} good.`;
}

function findingStatement({ fault, isOwn, peers }: DoctorFinding, examination: Examination): Statement {
  const { kind, level } = fault;
  const { node, members } = examination;
  const [worst] = peers;
  const [{ cure }, words] = [KINDS[kind], wordsOf(fault)];
  const subject = isOwn ? node : subjectOf(peers);
  const named = !isOwn && peers.length > 2 ? "these nodes" : subject;
  const context = { where: `of ${named}`, node: named, scope: "host", worst: fault } as const;
  const advice = cure?.(context) ?? `Check ${named} first.`;
  const figures = figuresOf(fault);
  const base = { kind, level, fault, nodes: isOwn ? [node] : namesOf(peers) };
  if (isOwn) {
    const reports = examination.counters === undefined ? [] : [{ node, ...examination.counters }];
    const counters =
      kind === "consul-port" || kind === "tcp" ? undefined : (causesText(reports) ?? noCauseText(reports));
    return {
      ...base,
      place: "this-node",
      text: `This node, ${node}, ${isSilence(fault) ? "reaches no other node" : words.one}.`,
      proof: sentences(
        `${peers.length} of its ${members.length} links are affected: ${figures}.`,
        "The cause is this node or something that all its links share.",
      ),
      advice: sentences(
        advice,
        counters,
        kind === "consul-port" &&
          "A firewall that allows UDP only from the gossip port blocks these pings, but not Consul.",
      ),
    };
  }
  if (isSilence(fault)) {
    const condition = worst.tcp === "refused" ? "agent-down" : "silent";
    const hosts = peers.map(({ name }) => ({ node: name }));
    const consul = `Consul reports ${peers.length === 1 ? "it" : "them"} as ${worst.isFailed ? "failed" : "alive"}.`;
    const { text, advice: first } = lostHostsWords(condition, hosts);
    const second =
      condition === "silent" &&
      `If ${worst.name} is running, its advertise_addr ${worst.address} may be wrong. To check, run \`hypercore doctor\` there.`;
    const firewall =
      condition === "silent" && !worst.isFailed && `Any firewall on the path must allow ${GOSSIP_PORT_TEXT}.`;
    return { ...base, place: "peer", text, proof: consul, advice: sentences(first, firewall, second) };
  }
  const counts = kind === "loss" ? ` (${worst.lost} of ${worst.sent} ${unitOf(examination)})` : "";
  return {
    ...base,
    place: "peer",
    text: `${subject} ${peers.length === 1 ? words.one : words.several}.`,
    proof: `${peers.length > 1 ? `Worst: ${worst.name}, ${figures}` : capitalize(figures)}${counts}.`,
    advice,
  };
}

export function wordsOf(fault: MemberFault): (typeof KINDS)[FindingKind]["words"] {
  const { words } = KINDS[fault.kind];
  if (fault.kind !== "no-answer" || isSilence(fault)) return words;
  return { ...words, one: "was interrupted", several: "were interrupted", short: "interrupted" };
}

function figuresOf(fault: MemberFault): string {
  if (fault.kind === "consul-port") return "TCP works, but UDP does not";
  const figures = KINDS[fault.kind].figuresText(fault);
  if (fault.silentMs === undefined) return figures;
  return `${figures} ${fault.kind === "flapping" ? "of up to" : "for about"} ${formatTimeSpan(fault.silentMs)}`;
}

function inboundStatement({ node }: Examination): Statement {
  const { words, cure } = KINDS["consul-port"];
  return {
    kind: "consul-port",
    level: "bad",
    place: "this-node",
    nodes: [node],
    text: `This node, ${node}, ${words.one}.`,
    proof: "It can reach its peers, but their pings to its gossip port get no reply.",
    advice: cure?.({ where: `of ${node}`, node, scope: "host", worst: undefined }) ?? "",
  };
}

/** A server that does not answer at all has its own statement. */
function serverStatements({ servers, members, node }: Examination): Statement[] {
  const silent = namesOf(members.filter(({ faults }) => isSilence(faults[0])));
  const failing = servers.filter(
    ({ name, result }) => !["connected", "unknown"].includes(result) && !silent.includes(name),
  );
  return groupBy(failing, ({ of, port, result }) => [of, port, result].join()).map((group) => {
    const [{ of, name, address, port, result, advertiser }] = group;
    const all = servers.filter((server) => server.of === of).length;
    const names = group.length > 2 ? `${group.length} servers` : subjectOf(group);
    const isRunning = result !== "refused" && result !== "hung";
    const cure = isRunning
      ? `Open TCP port ${port} in the firewalls between ${node} and ${names}.`
      : `Check the ${of} server on ${names}, then look for a firewall rule that rejects the port.`;
    return {
      kind: "tcp",
      level: "bad",
      place: "peer",
      nodes: namesOf(group),
      text: `${node} cannot reach ${of}'s RPC port ${port} on ${names}.`,
      proof: sentences(
        `A connection ${result === "hung" ? "opens, but the server does not respond" : tcpFailureText(result as TcpFailure)}.`,
        all > 1 &&
          `${all - failing.filter((server) => server.of === of).length} of ${all} servers answer on that port.`,
      ),
      advice: of === "Nomad" && name === address ? nomadAddressAdvice(address, advertiser, cure) : cure,
    };
  });
}

function basisText(good: readonly TestedMember[], examination: Examination): string {
  const { agent, choice, warned } = examination;
  const worstOf = (value: (member: TestedMember) => number | undefined): TestedMember =>
    good.reduce((worst, member) => ((value(member) ?? 0) > (value(worst) ?? 0) ? member : worst));
  const { visibleLossRatio = 1 } = worstOf((member) => member.visibleLossRatio);
  const slowest = worstOf(({ rttUs }) => rttUs);
  const packetBytes = Math.min(...good.map((member) => member.packetBytes ?? 0));
  const paths = Math.min(...good.map((member) => member.paths));
  const reached = examination.servers.filter(({ result }) => result === "connected");
  const tests = {
    [`loss below ${percentBoundText(visibleLossRatio)}`]: true,
    [packetBytes > 0 ? `packets of ${bytesText(packetBytes)} to each peer` : "large packets"]: packetBytes > 0,
    [paths > 0 ? pluralize(paths, "path") : "paths"]: paths > 0,
    ...(paths === 0 && { UDP: false }),
    "TCP handshakes": good.every(({ tcp }) => tcp === "connected"),
    ...Object.fromEntries(reached.map(({ of }) => [`${of}'s RPC port`, true])),
    "the agents' own UDP gossip": warned !== undefined && choice.total <= MAX_PEERS_FOR_UDP_WARNINGS,
    [agent.isLeader ? "Raft" : "Raft (run this on the leader)"]: warned !== undefined && agent.isLeader === true,
    "links between other nodes": false,
    ...Object.fromEntries(NEVER_TESTED.map((name) => [name, false])),
  };
  const listed = (isTested: boolean): string =>
    Object.keys(tests)
      .filter((name) => tests[name as "TCP handshakes"] === isTested)
      .join(", ");
  return sentences(
    `Checked: ${listed(true)}. Not tested: ${listed(false)}.`,
    slowest.rttUs !== undefined && `Slowest good link: at most ${timeText(slowest.rttUs)}, to ${slowest.name}.`,
    examination.elapsedMs < LONG_TEST_MS && "To detect lower loss rates, use `--for 5m`.",
  );
}

const LONG_TEST_MS = 240_000;

function unitOf({ key }: Examination): string {
  return key === "accepted" || key === "not-needed" ? "pings" : "TCP handshakes";
}

function namesOf(named: readonly { name: string }[]): string[] {
  return named.map(({ name }) => name);
}

function subjectOf(named: readonly { name: string }[]): string {
  return hostsText(named.map(({ name }) => ({ node: name })));
}

export function sentences(...parts: readonly (string | false | undefined)[]): string {
  return parts.filter(Boolean).join(" ");
}
