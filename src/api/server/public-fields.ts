/**
 * Lists the fields of the web UI's state and of incidents that a caller without a credential sees. It goes by names,
 * because a node's workloads and a fault's hint appear at many depths. Add a name only if no field with that name can
 * contain a job, a namespace or a service. Any other field needs a stand-in in hidden-jobs.ts.
 */
const LINES = [
  "a aToBLossRatio aToBTest address adjustmentNs advertiser ageMs agentAnswers agentCause alive allLinks",
  "areLinksDenied aside atMs b bToALossRatio bToATest backwardLossRatio bad bandwidth becameUsual bridge capabilities",
  "cause causes clientId cluster condition containers coordinate count counter counters datacenter degraded",
  "degradedAtMs detail device downServers downWorkloads due dueSinceMs ended endedAtMs ends error errorRatio evictions",
  "evidence failing failingPorts failure failureTolerance farNode fault faults finding findings first flapping forMs",
  "formerMbit forwardLossRatio freeKbit from group hasNoSidecar hasNotReturned hasReturned hasUndatedKey heightNs hint",
  "hops host hostDelay hostPorts hosts id incidents ineligibleClients internetPriceMicroUsdPerGb",
  "interruptions isAboutLink isAtLeast isBad isClearing isConfirmed isController isCurrent isCutOff isCutShort isDown",
  "isDrained isEarly isEstimated isExact isHalfDuplex isMaintenance isMeasured isRaftWatched isRefused isRejected",
  "isSending isSilent isStalled isStarting isSteady isStored isTooBusy isUnanswered isUsed isViewer isolated jitterUs",
  "jobsHidden justStarted kbit kind label lastSinceMs latencyUs leader left level limitKbit link links lossRatio lost",
  "lostZone lostZones maintenance maxLossRatio mbit measured missed mode name named narrowedAtMs newClients",
  "newTcpPasses no-sidecar noLeader node nodes not-trusted observedMs observers occurrences offsetMs oneWayLossRatio",
  "other-cluster p50Us p95Us packetBytes partOf passing paths pause peer port priceMicroUsdPerGb probedBy problem",
  "publicKey queueDepth ratio reached reachedClients read readyInMs reason received refused reporter reputation rises",
  "rtt rttUs scope score seenAtMs self sent shareRatio sides signedAtMs signers silence silenced silencedLinks silent",
  "silentSinceMs sinceMs size slowPorts slowest source sourcePort state status stuckSender suspects target tcp",
  "tcpPasses tested to told traces trust type undecided unlinked unscanned unsilencedAtMs untilMs upTo uptime usedKbit",
  "usualUs vectorNs verdict waiting wasDegraded wasSilenced watchedHosts what witness witnesses worst writer zone",
  "zoneLatencyUs zones",
] as const;

type Words<Line> = Line extends `${infer Word} ${infer Rest}` ? Word | Words<Rest> : Line;

export type PublicField = Words<(typeof LINES)[number]>;
export const PUBLIC_FIELDS: ReadonlySet<string> = new Set(LINES.flatMap((line) => line.split(" ")));
