/** Formats the result of `hypercore doctor`: the verdict, a table of the members, and what a sidecar would need. */
import { NAME_RULE } from "../../beacon/records/record.js";
import type { Examination, ExamineOptions, KeyState } from "./examine.js";
import { compareFaults, isSilence, type TestedMember } from "./findings.js";
import type { MemberFault } from "./member-test.js";
import { type Columns, layOutTable, renderTableWithNotes, type TableOptions } from "../terminal/columns.js";
import { formatMs, formatOrDash, formatPercent, formatTimeSpan, pluralize } from "../terminal/format-values.js";
import { printable } from "../terminal/printable.js";
import { hostsText } from "../faults/problems.js";
import { wrapWords } from "../terminal/wrap.js";
import { causeOf } from "./causes.js";
import { doctorVerdict, sentences, wordsOf } from "./verdict.js";
import { quoteForShell } from "../../base/text/shell-word.js";

const KEY_GAIN = "With the key, the command also tests UDP, large packets and paths.";
const KEY_WARNINGS: Partial<Record<KeyState, string>> = {
  missing:
    `Gossip is encrypted, so only TCP is tested. ${KEY_GAIN} ` +
    "Set --gossip-key-file to Consul's configuration, or to serf/local.keyring in its data directory.",
  wrong:
    `The local agent does not use this gossip key, and has logged one error. Only TCP is tested. ${KEY_GAIN} ` +
    "After a key rotation, the current key is in serf/local.keyring in Consul's data directory.",
  untested: "The local agent does not answer on its TCP gossip port, so the key is not checked and only TCP is tested.",
};
const COLORS: Partial<Record<string, number>> = { bad: 31, degraded: 33, good: 32 };

export function keyWarning(key: KeyState, columns: number): string | undefined {
  const warning = KEY_WARNINGS[key];
  return warning && wrapWords(warning, columns).join("\n");
}

export function progressText(progress: Parameters<ExamineOptions["onProgress"]>[0]): string {
  const { members, suspects, elapsedMs, durationMs } = progress;
  const time = elapsedMs < durationMs ? `${formatTimeSpan(durationMs - elapsedMs)} left` : "a few seconds more";
  const looking = suspects.length === 0 ? "" : `, looking at ${hostsText(suspects.map((node) => ({ node })))}`;
  return `Testing ${pluralize(members, "member")}: ${time}${looking}`;
}

/** Consul's acks have no timestamps, so the time that an agent takes to reply cannot be subtracted. */
const UPPER_BOUND_NOTE = "RTT is an upper bound: it includes the time that Consul takes to reply";

export function doctorText(examination: Examination, options: TableOptions): string {
  const { level, statements, summary, basis } = doctorVerdict(examination);
  const wrapped = (text: string, look = ""): string[] => {
    const code = options.color ? COLORS[look] : undefined;
    const lines = text === "" ? [] : wrapWords(printable(text), options.columns);
    return code === undefined ? lines : lines.map((line) => `\u001b[${code}m${line}\u001b[0m`);
  };
  const rows = worstFirst(examination);
  const table = layOutTable(columnsOf(examination, options), rows, options, emptyColumns(examination));
  const boundNote = rows.some(({ rttUs }) => rttUs !== undefined) && UPPER_BOUND_NOTE;
  const { needs, commands } = nextSteps(examination);
  const paragraphs = [
    ...statements.map((one) => [...wrapped(sentences(one.text, one.proof), one.level), ...wrapped(one.advice)]),
    [...wrapped(summary, statements.length === 0 ? level : ""), ...wrapped(basis)],
    notesOf(examination).flatMap((note) => wrapped(note)),
    rows.length === 0 ? [] : [renderTableWithNotes(table, boundNote)],
    [...wrapped(needs), ...commands.map((command) => `  ${command}`)],
  ];
  return paragraphs
    .filter((lines) => lines.length > 0)
    .map((lines) => lines.join("\n"))
    .join("\n\n");
}

/** schemas/doctor.schema.json describes this document. */
export function doctorDocument(examination: Examination) {
  const { node, agent, key, choice, servers, nomad, sidecars, ports, counters } = examination;
  const { level, statements, summary, basis } = doctorVerdict(examination);
  const [first] = statements;
  const percent = (ratio: number | undefined) => (ratio === undefined ? null : Math.round(ratio * 10_000) / 100);
  const figures = (fault: MemberFault | undefined) => ({
    lossPercent: percent(fault?.lossRatio),
    largestPacketBytes: fault?.packetBytes ?? null,
    sharePercent: percent(fault?.shareRatio),
    interruptions: fault?.interruptions ?? null,
    longestInterruptionMs: fault?.silentMs === undefined ? null : Math.round(fault.silentMs),
  });
  return {
    schemaVersion: 1,
    node,
    consul: { version: agent.version, datacenter: agent.datacenter, acls: agent.hasAcls === true, gossipKey: key },
    durationMs: Math.round(examination.elapsedMs),
    interrupted: examination.isInterrupted,
    selection: { by: choice.by, tested: examination.members.length, total: choice.total },
    verdict: {
      level,
      bad: level === "bad",
      suspect: first?.text ?? summary,
      proof: first === undefined ? "" : sentences(first.proof, summary),
      advice: first?.advice ?? "",
      basis,
      findings: statements.map(({ fault, ...statement }) => ({ ...statement, figures: figures(fault) })),
    },
    notes: notesOf(examination),
    members: worstFirst(examination).map((member) => ({
      name: member.name,
      address: member.address,
      port: member.port,
      server: member.isServer,
      failed: member.isFailed,
      sent: member.sent,
      lost: member.lost,
      lossPercent: percent(lossOf(member)),
      visibleLossPercent: percent(member.visibleLossRatio),
      latencyMs: member.rttUs === undefined ? null : Math.round(member.rttUs) / 1_000,
      largestPacketBytes: member.packetBytes ?? null,
      paths: member.paths,
      tcp: member.tcp,
      faults: member.faults.map((fault) => ({ kind: fault.kind, level: fault.level, figures: figures(fault) })),
    })),
    servers: servers.map(({ of, ...server }) => ({ of: of.toLowerCase(), ...server })),
    inboundGossip:
      examination.isInboundBlocked === undefined ? "unknown" : examination.isInboundBlocked ? "blocked" : "open",
    counters: counters ?? null,
    sidecar: {
      runsOn: sidecars ?? null,
      nomad,
      ports: ports.map(({ isFree, ...port }) => ({ ...port, free: isFree })),
      ...nextSteps(examination),
    },
  };
}

function notesOf({ key, choice, members, hiddenMembers, replaced, node, agent, ...run }: Examination): string[] {
  const named = (names: readonly string[]): string => hostsText(names.map((name) => ({ node: name })));
  const otherKey = members.filter(({ hasOtherKey, isFailed }) => hasOtherKey && !isFailed).map(({ name }) => name);
  return [
    run.isInterrupted && `The test was interrupted after ${formatTimeSpan(run.elapsedMs)}.`,
    KEY_WARNINGS[key],
    otherKey.length > 0 &&
      `The replies of ${named(otherKey)} use a different gossip key. ` +
        "This happens during a key rotation, or while encryption is being enabled. serf/local.keyring contains all keys.",
    choice.by === "sample" &&
      `${members.length} of ${choice.total} members were tested: the servers, the failed members and a sample of the rest. Use --all to test every member.`,
    hiddenMembers > 0 &&
      `The token has no permission to read ${pluralize(hiddenMembers, "member")}. It needs node:read on all nodes.`,
    replaced.length > 0 && `Not tested: ${named(replaced)} (failed), because a live member now has the same address.`,
    run.failedWanMembers.length > 0 &&
      `Consul's WAN gossip reports ${named(run.failedWanMembers)} as failed: see \`consul members -wan\`. ` +
        "If such a server is running, check its advertise_addr_wan, and that port 8302 is open for UDP and TCP.",
    ...run.bridges.map(
      ({ name, mtu, uplink }) =>
        uplink.mtu > 0 &&
        mtu > uplink.mtu &&
        `The bridge ${name} has an MTU of ${mtu}, but ${uplink.name} has only ${uplink.mtu}. ` +
          "If downloads hang in containers, lower the bridge's MTU.",
    ),
    node !== agent.nodeName && `The agent ${agent.nodeName} runs on another host. The tests start from ${node}.`,
  ].filter((note) => typeof note === "string");
}

function lossOf({ sent, lost }: TestedMember): number | undefined {
  return sent === 0 ? undefined : lost / sent;
}

function failingPorts({ servers }: Examination, member: TestedMember) {
  return servers.filter(({ name, result }) => name === member.name && !["connected", "unknown"].includes(result));
}

function worstFirst(examination: Examination): TestedMember[] {
  const rank = (member: TestedMember): number =>
    member.faults.length > 0 || causeOf(member, examination) !== undefined
      ? 0
      : failingPorts(examination, member).length > 0
        ? 1
        : 2;
  return examination.members.toSorted(
    (a, b) =>
      rank(a) - rank(b) ||
      (a.faults[0] && b.faults[0] ? compareFaults(a.faults[0], b.faults[0]) : 0) ||
      (lossOf(b) ?? 0) - (lossOf(a) ?? 0) ||
      (b.rttUs ?? 0) - (a.rttUs ?? 0),
  );
}

function emptyColumns({ members }: Examination): string[] {
  return members.every(({ paths }) => paths === 0) ? ["largest", "paths"] : [];
}

function columnsOf(examination: Examination, { columns }: TableOptions): Columns<TestedMember> {
  // In a pipe, the column stays a number.
  const boundMark = columns === Infinity ? "" : "≤";
  return {
    node: { cell: ({ name }) => name, isLeftAligned: true, shrinkOrder: 1 },
    address: { isLeftAligned: true, dropOrder: 1 },
    consul: {
      cell: ({ isFailed, isServer }) => (isFailed ? "failed" : isServer ? "server" : "client"),
      isLeftAligned: true,
      dropOrder: 4,
    },
    rtt: { cell: ({ rttUs }) => formatOrDash(rttUs, (us) => boundMark + formatMs(us / 1_000)) },
    loss: { cell: (member) => formatOrDash(lossOf(member), formatPercent) },
    sent: { cell: ({ sent }) => String(sent), dropOrder: 3 },
    largest: { cell: ({ packetBytes }) => packetBytes?.toString(), dropOrder: 5 },
    paths: { cell: ({ paths }) => String(paths), dropOrder: 2 },
    tcp: {
      cell: ({ tcp }) => (tcp === "connected" ? "ok" : tcp === "unknown" ? undefined : tcp),
      isLeftAligned: true,
      dropOrder: 6,
    },
    fault: {
      cell: (member) => {
        const cause = causeOf(member, examination);
        if (cause !== undefined) return cause.replace("-", " ");
        const ports = isSilence(member.faults[0]) ? [] : failingPorts(examination, member);
        const texts = [
          ...member.faults.map((fault) => wordsOf(fault).short),
          ...ports.map(({ port, result }) => `${port} ${result}`),
        ];
        return texts.length > 0 ? texts.join(", ") : member.isInDoubt ? "not confirmed" : undefined;
      },
      isLeftAligned: true,
      shrinkOrder: 2,
      color: (_, { faults: [fault] }) => COLORS[fault?.level ?? ""],
    },
  };
}

const NOMAD_TEXTS = {
  found: "Nomad runs here, and the sidecar will use it.",
  unreadable: "This command cannot read from Nomad: set NOMAD_ADDR and NOMAD_TOKEN if the sidecar should use it.",
  absent: "Nomad was not found, and the sidecar does not need it.",
};

/** Says what a sidecar would need on this node, or where sidecars run already. */
function nextSteps({ sidecars = [], agent, nomad, ports }: Examination): { needs: string; commands: string[] } {
  const { nodeName, datacenter, hasAcls } = agent;
  const running = `${sidecars.length === 1 ? "A sidecar runs" : "Sidecars run"} on ${pluralize(sidecars.length, "node")} already`;
  if (sidecars.includes(nodeName))
    return {
      needs: `${running}, including this one. Sidecars test each link from both ends, so their results are more precise:`,
      commands: ["hypercore cluster links"],
    };
  const portsText = (isFree: boolean): string =>
    ports
      .filter((port) => port.isFree === isFree)
      .map(({ protocol, port }) => `${protocol} ${port}`)
      .join(", ");
  const [free, busy] = [portsText(true), portsText(false)];
  const name = NAME_RULE.test(nodeName) ? nodeName : "NAME";
  const policy = `ibrl-sidecar-${name.replaceAll(".", "-")}`;
  return {
    needs: sentences(
      sidecars.length > 0
        ? `${running}: \`hypercore cluster links --consul\` shows their results.`
        : "A sidecar on each node would monitor the network continuously, and distinguish a faulty node from a faulty path.",
      hasAcls === true
        ? "Here it needs a token that reads nodes and this agent, and writes the service ibrl-beacon, the event ibrl " +
            "and its keys under ibrl/."
        : "Here it needs no token, because Consul has no ACLs.",
      busy === ""
        ? `Its ports are free: ${free}.`
        : `Another program uses ${busy}: \`hypercore sidecar --help\` says how to choose other ports.`,
      NOMAD_TEXTS[nomad],
      "To try it, run this on two or more nodes:",
    ),
    commands: [
      ...(hasAcls === true
        ? [
            `hypercore acl render --node ${quoteForShell(name)} --datacenter ${quoteForShell(datacenter)} | consul acl policy create -name ${quoteForShell(policy)} -rules -`,
            `consul acl token create -policy-name ${quoteForShell(policy)}`,
          ]
        : []),
      `${hasAcls === true ? "CONSUL_HTTP_TOKEN=SECRET-ID " : ""}hypercore sidecar --beacon-events off`,
    ],
  };
}
