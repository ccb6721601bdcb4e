/** Speaks the MessagePack RPC in which Nomad's clients call their servers. */
import { connect } from "node:net";
import { decodeMultiStream, encode } from "@msgpack/msgpack";

const RPC_PORT = 4647;
/** The first byte of a connection without multiplexing. */
const PLAIN_RPC = 1;
const SECONDS_FROM_YEAR_1_TO_1970 = 62_135_596_800;

export type NomadRpc = (method: string, request: object) => Promise<void>;

/** The connection serves one call at a time. */
export function connectRpc(host: string, port = RPC_PORT): NomadRpc {
  const socket = connect({ host, port, noDelay: true }).on("error", () => {});
  socket.write(Uint8Array.of(PLAIN_RPC));
  const responses = decodeMultiStream(socket);
  let idle = Promise.resolve();
  return (method, request) => {
    const result = idle.then(async () => {
      socket.write(
        Buffer.concat([encode({ ServiceMethod: method, Seq: 0 }), encode({ Region: "global", ...request })]),
      );
      const header = (await responses.next()).value as { Error: string };
      await responses.next(); // The body is not needed.
      if (header.Error) throw new Error(`${method}: ${header.Error}`);
    });
    idle = result.catch(() => {});
    return result;
  };
}

/** Returns the present, plus the offset, in the form of Go's Time.MarshalBinary(): a version, seconds, nanoseconds, and -1 for UTC. */
export function goNow(offsetMs = 0): Buffer {
  const bytes = Buffer.alloc(15);
  bytes.writeUInt8(1, 0);
  bytes.writeBigInt64BE(BigInt(Math.floor((Date.now() + offsetMs) / 1_000) + SECONDS_FROM_YEAR_1_TO_1970), 1);
  bytes.writeInt16BE(-1, 13);
  return bytes;
}
