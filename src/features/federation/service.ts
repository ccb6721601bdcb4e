/**
 * Implements the gRPC calls of a federation server. A refused statement ends its call and is counted, as is a stream
 * that sends too fast. GrpcPort limits the connections and calls.
 */
import { status } from "@grpc/grpc-js";
import { PRE_ENCODED_RESPONSE, BeaconNetworkDefinition } from "../../api/messages/service-definition.js";
import { CallError, type Handlers } from "../../api/server/calls.js";
import type { ibrl } from "../../proto/messages.js";
import type { Clock } from "../../runtime/clock.js";
import { TokenBucket } from "../../runtime/limits/token-bucket.js";
import type { ListedMembers, MemberStore } from "./member-store.js";
import type { Nonces } from "./nonces.js";
import { queryCalls, type QueryCallsDeps } from "./queries.js";
import type { VerifiedMember } from "./record.js";

/**
 * A member sends one signed statement per measurement interval. That interval is at least 200 ms, and 5 s by default.
 */
const MAX_STATEMENTS_PER_S = 5;
const STATEMENT_BURST = 10;

/** The server's ListNodes handler returns encoded bytes, so that all callers can share one encoding. */
export const FederationCallsDefinition = {
  ...BeaconNetworkDefinition,
  ListNodes: { ...BeaconNetworkDefinition.ListNodes, ...PRE_ENCODED_RESPONSE },
};

export interface FederationCallsDeps extends QueryCallsDeps {
  memberStore: MemberStore;
  nonces: Nonces;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  onAccepted: (member: VerifiedMember) => void;
}

export function federationCalls(deps: FederationCallsDeps): Handlers<typeof FederationCallsDefinition> {
  const { memberStore, nonces, clock, onAccepted, onRefused } = deps;
  /** The encoded list is cached until the list changes. */
  let listed: { listing: ListedMembers; bytes: Buffer } | undefined;

  /** An empty statement only requests a nonce. */
  const respondTo = (statement: ibrl.v1.NetworkStatement.$Properties): ibrl.v1.NetworkAnswer.$Properties => {
    const sealedBeacon = statement.sealed_beacon ?? new Uint8Array();
    const sealedAttestation = statement.sealed_attestation ?? new Uint8Array();
    if (sealedBeacon.length + sealedAttestation.length > 0) {
      const result = memberStore.accept({ sealedBeacon, sealedAttestation });
      if (!result.ok) {
        const { reason, detail } = result;
        onRefused(reason);
        const code = reason === "unknown-node" ? status.PERMISSION_DENIED : status.INVALID_ARGUMENT;
        throw new CallError(`${reason}: ${detail}`, code);
      }
      onAccepted(result.member);
    }
    return { nonce: nonces.issue() };
  };

  return {
    Attest: async (statement) => respondTo(statement),
    Heartbeat: async (statements, _, send) => {
      const rateLimit = new TokenBucket(MAX_STATEMENTS_PER_S, STATEMENT_BURST);
      for await (const statement of statements) {
        if (!rateLimit.tryTake(clock.monoMs())) {
          onRefused("flood");
          throw new CallError(
            `flood: more than ${MAX_STATEMENTS_PER_S} statements a second`,
            status.RESOURCE_EXHAUSTED,
          );
        }
        await send(respondTo(statement));
      }
    },
    ListNodes: async () => {
      const listing = memberStore.list();
      if (listed?.listing !== listing) listed = { listing, bytes: encodeListing(listing) };
      return listed.bytes;
    },
    ...queryCalls(deps),
  };
}

function encodeListing({ sealedRoot, members }: ListedMembers): Buffer {
  const nodes = members.map(({ member, proof }, index) => ({
    sealed_beacon: member.beacon.sealed,
    sealed_attestation: member.attestation.sealed,
    index,
    proof: [...proof],
  }));
  return BeaconNetworkDefinition.ListNodes.responseSerialize({ sealed_root: sealedRoot, nodes });
}
