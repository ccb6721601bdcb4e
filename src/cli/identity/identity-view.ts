/** Formats the output of the `identity` commands, which show a node's public key. Unknown values are null in JSON. */
import { createHash } from "node:crypto";
import { beaconId, publicKeyPem } from "../../beacon/records/keys.js";
import type { OwnIdentity } from "./own-identity.js";
import { keyIdLabel } from "../terminal/columns.js";
import { labelledLines, undefinedToNull, joinLines, pick } from "../terminal/printable.js";
import { pluralize, formatIsoTime } from "../terminal/format-values.js";

export function publicKeyFormats(key: Uint8Array) {
  return {
    beaconId: beaconId(key),
    /** The whole key is given in lower-case hex. */
    publicKey: key.toHex(),
    /** The fingerprint is the SHA-256 of the 32 key bytes, in unpadded base64 as OpenSSH prints it. */
    fingerprint: `SHA256:${createHash("sha256").update(key).digest("base64").replace(/=+$/, "")}`,
    pem: publicKeyPem(key),
  };
}

export function identityDocument({ stateDir, publicKey, epoch, ownPins, otherPins, rotations, nextKey }: OwnIdentity) {
  return undefinedToNull({
    schemaVersion: 1,
    stateDir,
    ...publicKeyFormats(publicKey),
    epoch: epoch === 0 ? undefined : epoch,
    pins: ownPins.map(({ formerKeys = [], ...pin }) => ({ ...pick(pin, "node", "datacenter", "origin"), formerKeys })),
    pinsOfOthers: otherPins,
    rotations: rotations.map((rotation) => ({
      ...pick(rotation, "node", "datacenter", "oldKey", "newKey", "epoch"),
      issuedAt: formatIsoTime(rotation.issuedAtMs),
    })),
    prepared: nextKey && publicKeyFormats(nextKey),
  });
}

/** Renders the identity without a trailing newline. */
export function identityText(document: ReturnType<typeof identityDocument>): string {
  const { pins, rotations, prepared } = document;
  return joinLines(
    labelledLines(14, {
      [`${keyIdLabel()}:`]: document.beaconId,
      "Public key:": document.publicKey,
      "Fingerprint:": document.fingerprint,
      "Starts:": `${document.epoch ?? "none yet"}`,
      "Signs for:":
        pins.length === 0
          ? "no node yet; the sidecar has not published a record with this key"
          : pins.map(({ node, datacenter, origin }) => `${node} in ${datacenter} (${origin})`),
      "Known keys:": `${document.pinsOfOthers} of other nodes`,
      "Rotated:": rotations.map(
        ({ oldKey, newKey, epoch, issuedAt }) =>
          `${oldKey.slice(0, 16)} to ${newKey.slice(0, 16)}, epoch ${epoch}, ${issuedAt}`,
      ),
      "Next key:": prepared && `${prepared.beaconId}; the sidecar switches to it within seconds, or at its next start`,
      "State dir:": document.stateDir,
    }),
  );
}

/** Builds the JSON output of `identity adopt`: the service's key and its origin. `user` owns the state directory. */
export function adoptionDocument(
  own: OwnIdentity,
  { from, replaced, user }: { from: string | undefined; replaced: string | undefined; user: string },
) {
  return {
    ...identityDocument(own),
    /** The source directory is null if there was nothing to move. */
    movedFrom: from ?? null,
    /** Names the directory that holds the service's previous key. It is null if no key was replaced. */
    replaced: replaced ?? null,
    user,
  };
}

/** Renders the result of `identity adopt` without a trailing newline. */
export function adoptionText(document: ReturnType<typeof adoptionDocument>): string {
  const { movedFrom, replaced, beaconId, pins, pinsOfOthers } = document;
  const place = `${document.stateDir}, which belongs to ${document.user}`;
  const nodes = pins.map(({ node, datacenter }) => ` of ${node} in ${datacenter}`);
  return joinLines(
    movedFrom === null ? `Nothing to move. The key is in ${place}.` : `Moved ${movedFrom} to ${place}.`,
    `The service has the key${nodes.join(" and")}, key ID ${beaconId}. It knows ${pluralize(pinsOfOthers, "key")} of other nodes.`,
    replaced && `Its former key is in ${replaced}. Delete this directory if you do not need it.`,
    "You can start the service now.",
  );
}
