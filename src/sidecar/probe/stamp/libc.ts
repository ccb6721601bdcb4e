/**
 * Binds the functions of Linux's C library that the kernel's timestamps need. This is the only file that uses
 * `node:ffi`. Constants and structures are the same on x64 and arm64, with glibc and with musl.
 */

/** The calls for each packet take their addresses as "u64", whose conversion costs less than that of a "pointer". */
const SIGNATURES = {
  __errno_location: { arguments: [], return: "pointer" },
  bind: { arguments: ["i32", "pointer", "u32"], return: "i32" },
  clock_gettime: { arguments: ["i32", "u64"], return: "i32" },
  close: { arguments: ["i32"], return: "i32" },
  dup3: { arguments: ["i32", "i32", "i32"], return: "i32" },
  getsockname: { arguments: ["i32", "pointer", "pointer"], return: "i32" },
  if_nametoindex: { arguments: ["string"], return: "u32" },
  inet_pton: { arguments: ["i32", "string", "pointer"], return: "i32" },
  ioctl: { arguments: ["i32", "u64", "u64"], return: "i32" },
  recv: { arguments: ["i32", "pointer", "u64", "i32"], return: "i64" },
  recvmsg: { arguments: ["i32", "u64", "i32"], return: "i64" },
  sendto: { arguments: ["i32", "pointer", "u64", "i32", "u64", "u32"], return: "i64" },
  setsockopt: { arguments: ["i32", "i32", "i32", "pointer", "u32"], return: "i32" },
  socket: { arguments: ["i32", "i32", "i32"], return: "i32" },
} as const;

export type Libc = NonNullable<ReturnType<typeof loadLibc>>;

/** Returns undefined on other systems, and if Node.js lacks or forbids `node:ffi`. Only the calling thread may use it. */
export function loadLibc() {
  if (process.platform !== "linux" || (process.arch !== "x64" && process.arch !== "arm64")) return undefined;
  try {
    const ffi = loadFfiQuietly();
    if (ffi === undefined) return undefined;
    // Naming the library bypasses preloaded ones such as libfaketime, whose clock is not the kernel's. musl also
    // responds to this name.
    const { functions } = ffi.dlopen("libc.so.6", SIGNATURES);
    const errnoAddress = functions.__errno_location();
    return {
      ...functions,
      /** Returns the error number of the call that has just failed. */
      errno: (): number => ffi.getInt32(errnoAddress),
      /** Returns the address of a buffer, which the caller must keep alive. */
      addressOf: (buffer: ArrayBuffer): bigint => ffi.getRawPointer(buffer),
    };
  } catch {
    return undefined;
  }
}

/** Loading the module warns that it is experimental. A flag would hide that only from commands that we start. */
function loadFfiQuietly(): typeof import("node:ffi") | undefined {
  const { emitWarning } = process;
  process.emitWarning = () => {};
  try {
    return process.getBuiltinModule("node:ffi");
  } finally {
    process.emitWarning = emitWarning;
  }
}
