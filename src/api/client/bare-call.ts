/**
 * A call over gRPC without grpc-js, which takes longer to load than all the rest of `cluster list`: one request and one
 * answer in the frames of HTTP/2 (RFC 9113), over a plain socket. Only a good answer is read here. Whatever else comes
 * is left to grpc-js, which asks again and says what is wrong.
 */
import { Socket } from "node:net";
import type { MethodDefinition } from "@grpc/grpc-js";
import { ApiError, sentence } from "../messages/api-error.js";
import type { CallLimits, CallOptions } from "./client.js";

/** Types of frames. */
const [DATA, HEADERS, RST_STREAM, SETTINGS, GOAWAY, WINDOW_UPDATE] = [0, 1, 3, 4, 7, 8] as const;
/** Flags. `ACK` is of settings. */
const [ACK, END_STREAM, END_HEADERS, PADDED] = [1, 1, 4, 8] as const;
/** In a GOAWAY: the server only closes in order. */
const NO_ERROR = Buffer.alloc(4);
const HEAD_BYTES = 9;
const MAX_FRAME_BYTES = 16_384;
/** Before each message: if it is compressed, and its length. */
const PREFIX_BYTES = 5;

/** Undefined: ask with grpc-js. Rejects only with ApiError `deadline`. */
export async function askBare<Q, S>(
  { path, requestSerialize, responseDeserialize }: MethodDefinition<Q, S>,
  message: Q,
  { address, signal }: CallOptions,
  { maxBytes, deadlineMs }: CallLimits,
): Promise<S | undefined> {
  const request = requestOf(path, address, requestSerialize(message));
  if (request.length > MAX_FRAME_BYTES || signal?.aborted === true) return undefined;
  const colon = address.lastIndexOf(":");
  // Events and a timer: a signal for the socket, and a loop over it, would add a tenth to a command's time.
  const socket = new Socket();
  const end = (): void => void socket.destroy();
  const late = new ApiError("deadline", address, sentence("deadline", address));
  const timer = setTimeout(() => socket.destroy(late), Math.max(0, deadlineMs - Date.now()));
  signal?.addEventListener("abort", end);
  try {
    socket.connect(Number(address.slice(colon + 1)), address.slice(0, colon).replace(/^\[|\]$/g, "")).write(request);
    const answer = await answerFrom(socket, maxBytes);
    return answer && responseDeserialize(answer);
  } catch (error) {
    if (error === late) throw error;
    return undefined;
  } finally {
    end();
    clearTimeout(timer);
    signal?.removeEventListener("abort", end);
  }
}

/** The one message of a good answer. Rejects with the socket's error. */
function answerFrom(socket: Socket, maxBytes: number): Promise<Buffer | undefined> {
  const parts: Buffer[] = [];
  let bytes = -PREFIX_BYTES;
  let unread: Buffer = Buffer.alloc(0);
  return new Promise((resolve, reject) => {
    const giveUp = (): void => resolve(undefined);
    const take = (chunk: Buffer): void => {
      unread = Buffer.concat([unread, chunk]);
      while (unread.length >= HEAD_BYTES) {
        const end = HEAD_BYTES + unread.readUIntBE(0, 3);
        if (end > HEAD_BYTES + MAX_FRAME_BYTES) return giveUp(); // the server does not speak HTTP/2
        if (unread.length < end) return;
        const [type, flags, body] = [unread.readUInt8(3), unread.readUInt8(4), unread.subarray(HEAD_BYTES, end)];
        unread = unread.subarray(end);
        if (type === SETTINGS && flags !== ACK) socket.write(frame(SETTINGS, ACK, 0));
        if (type === RST_STREAM || (type === GOAWAY && !NO_ERROR.equals(body.subarray(4, 8)))) return giveUp();
        if (type === DATA) {
          parts.push(body);
          bytes += body.length;
          if (bytes > maxBytes || (flags & PADDED) !== 0) return giveUp();
        }
        if ((type !== DATA && type !== HEADERS) || (flags & END_STREAM) === 0) continue;
        const answer = Buffer.concat(parts);
        const isWhole = bytes >= 0 && answer.readUIntBE(0, PREFIX_BYTES) === bytes;
        return resolve(isWhole ? answer.subarray(PREFIX_BYTES) : undefined);
      }
    };
    socket.on("data", take).on("error", reject).on("close", giveUp);
  });
}

function requestOf(path: string, address: string, message: Buffer): Buffer {
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUIntBE(message.length, 0, PREFIX_BYTES);
  return Buffer.concat([
    Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    // The server may send 2 GB before it waits for us, on the stream and on the connection.
    frame(SETTINGS, 0, 0, Buffer.from([0, 4, 0x7f, 0xff, 0xff, 0xff])),
    frame(WINDOW_UPDATE, 0, 0, Buffer.from([0x7f, 0xff, 0, 0])),
    frame(HEADERS, END_HEADERS, 1, headersOf(path, address)),
    frame(DATA, END_STREAM, 1, Buffer.concat([prefix, message])),
  ]);
}

/** HPACK (RFC 7541): a number is a place in its table of known headers, and a text follows its length. */
function headersOf(path: string, address: string): Buffer {
  const text = (value: string) => [value.length, ...Buffer.from(value)];
  return Buffer.from([
    0x83, // :method POST
    0x86, // :scheme http
    0x01, // :authority
    ...text(address),
    0x04, // :path
    ...text(path),
    0x0f, // content-type
    0x10,
    ...text("application/grpc"),
    0x00, // a header by its name
    ...text("te"),
    ...text("trailers"),
  ]);
}

function frame(type: number, flags: number, stream: number, body: Buffer = Buffer.alloc(0)): Buffer {
  const head = Buffer.from([0, 0, 0, type, flags, 0, 0, 0, stream]);
  head.writeUIntBE(body.length, 0, 3);
  return Buffer.concat([head, body]);
}
