/**
 * Manages an nftables table that accepts every packet and counts those whose addresses and ports are in its sets. An
 * `nft` child process owns the table, so other programs cannot change it. If the sidecar ends for any reason, that
 * process ends too and the kernel deletes the table. This needs CAP_NET_ADMIN. See nft(8); tested with 1.0.6.
 */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { isIPv6 } from "node:net";
import { type Counter, counterId, type CounterKind } from "./counters.js";

/** Each set names the chain that uses it and the packet fields to match. ADDR stands for `ip` or `ip6`. */
const COUNTER_SETS: Readonly<
  Record<`${CounterKind}_${"in" | "out"}`, { hook: "before" | "after"; match: readonly string[] }>
> = {
  served_in: { hook: "before", match: ["ADDR daddr", "th dport"] },
  served_out: { hook: "after", match: ["ADDR saddr", "th sport"] },
  // Traffic of a bridge-mode allocation is counted after the host port was translated to its address, and before its
  // response is translated back.
  own_in: { hook: "after", match: ["ADDR daddr"] },
  own_out: { hook: "before", match: ["ADDR saddr"] },
  peer_in: { hook: "before", match: ["ADDR daddr", "th dport", "ADDR saddr"] },
  peer_out: { hook: "after", match: ["ADDR saddr", "th sport", "ADDR daddr"] },
  far_in: { hook: "after", match: ["ADDR daddr", "th dport", "ADDR saddr"] },
  far_out: { hook: "before", match: ["ADDR saddr", "th sport", "ADDR daddr"] },
};
/**
 * The `before` chain runs ahead of connection tracking (priority -200) and destination NAT (-100). The `after` chain
 * runs behind source NAT (100).
 */
const CHAIN_HOOKS = {
  before: "type filter hook prerouting priority -350",
  after: "type filter hook postrouting priority 350",
} as const;
const ADDRESS_FAMILIES = [
  { suffix: "", addr: "ip", type: "ipv4_addr" },
  { suffix: "6", addr: "ip6", type: "ipv6_addr" },
] as const;

const NFT_TIMEOUT_MS = 5_000;
const TABLE_POLL_INTERVAL_MS = 20;
/** The output of `nft list table` has about 4 MB for 16,384 counters, which is well below this limit. */
const MAX_NFT_OUTPUT_BYTES = 64 * 1024 * 1024;
const MAX_ELEMENTS_PER_COMMAND = 200;
const STDERR_TAIL_CHARS = 400;

export class NftError extends Error {
  override readonly name = "NftError";
  constructor(
    /** The code is `missing` if nft is not installed, and `permission` if CAP_NET_ADMIN is lacking. */
    readonly code: "missing" | "permission" | "refused" | "timeout",
    message: string,
  ) {
    super(message);
  }
}

export class NftTable {
  #ownerProcess: ChildProcess | undefined;
  #stderr = "";

  constructor(
    /** The table's name may contain letters, digits and underscores. */
    private readonly name: string,
    private readonly env: NodeJS.ProcessEnv,
  ) {}

  get isOpen(): boolean {
    return (
      this.#ownerProcess !== undefined && this.#ownerProcess.exitCode === null && this.#ownerProcess.signalCode === null
    );
  }

  /** Creates the table with empty sets, and resolves when it exists. Rejects with NftError. */
  async open(signal: AbortSignal): Promise<void> {
    await this.close();
    this.#stderr = "";
    const owner = spawn("nft", ["-i"], { env: this.#environment(), stdio: ["pipe", "ignore", "pipe"] });
    this.#ownerProcess = owner;
    const failed = new Promise<never>((_, reject) => {
      owner.once("error", (error: NodeJS.ErrnoException) =>
        reject(error.code === "ENOENT" ? nftMissingError() : new NftError("refused", error.message)),
      );
      owner.once("exit", () => reject(this.#errorFromStderr()));
    });
    failed.catch(() => {});
    owner.stdin?.on("error", () => {}); // the process has ended, which `exit` reports
    owner.stderr?.setEncoding("utf8").on("data", (text: string) => {
      this.#stderr = (this.#stderr + text).slice(-STDERR_TAIL_CHARS);
    });
    this.#sendNftCommands(createTableCommands(this.name));
    try {
      await Promise.race([failed, this.#waitForTable(signal)]);
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  /** Returns the byte counters, keyed by counterId(). They restart at 0 with each open(). Rejects with NftError. */
  async read(signal: AbortSignal): Promise<Map<string, number>> {
    const listed = await this.#runNftList(signal);
    if (listed === undefined) throw this.#errorFromStderr();
    return parseCounters(listed);
  }

  updateSets(added: readonly Counter[], removed: readonly Counter[]): void {
    for (const [verb, counters] of [
      ["delete", removed],
      ["add", added],
    ] as const) {
      for (const set of new Set(counters.map(setNameOf))) {
        const elements = counters.filter((counter) => setNameOf(counter) === set).map(elementText);
        for (let at = 0; at < elements.length; at += MAX_ELEMENTS_PER_COMMAND)
          this.#sendNftCommands([
            `${verb} element inet ${this.name} ${set} { ${elements.slice(at, at + MAX_ELEMENTS_PER_COMMAND).join(", ")} }`,
          ]);
      }
    }
  }

  async close(): Promise<void> {
    const owner = this.#ownerProcess;
    this.#ownerProcess = undefined;
    if (owner?.pid === undefined || owner.exitCode !== null || owner.signalCode !== null) return;
    const ended = new Promise<void>((resolve) => owner.once("exit", () => resolve()));
    owner.stdin?.end();
    const timer = setTimeout(() => owner.kill("SIGKILL"), 1_000);
    await ended;
    clearTimeout(timer);
  }

  #sendNftCommands(lines: readonly string[]): void {
    this.#ownerProcess?.stdin?.write(`${lines.join("\n")}\n`);
  }

  async #waitForTable(signal: AbortSignal): Promise<void> {
    const until = performance.now() + NFT_TIMEOUT_MS;
    for (;;) {
      if ((await this.#runNftList(signal)) !== undefined) return;
      if (this.#stderr !== "" || signal.aborted) throw this.#errorFromStderr();
      if (performance.now() > until)
        throw new NftError("timeout", `nft did not create the table within ${NFT_TIMEOUT_MS} ms`);
      await new Promise((resolve) => setTimeout(resolve, TABLE_POLL_INTERVAL_MS));
    }
  }

  /**
   * Returns nft's output for the table, or undefined if the table does not exist or reading it is not permitted. The
   * output is text, because nft 1.0.6 prints invalid JSON for a table with an owner.
   */
  #runNftList(signal: AbortSignal): Promise<string | undefined> {
    return new Promise((resolve, reject) => {
      execFile(
        "nft",
        ["-n", "list", "table", "inet", this.name],
        { env: this.#environment(), timeout: NFT_TIMEOUT_MS, maxBuffer: MAX_NFT_OUTPUT_BYTES, signal },
        (error, stdout) => {
          if (error !== null && error.code === "ENOENT") return reject(nftMissingError());
          resolve(error === null ? stdout : undefined);
        },
      );
    });
  }

  #errorFromStderr(): NftError {
    const stderr = this.#stderr.replace(/\s+/g, " ").trim();
    // Without the capability, nft's own output is long and confusing, so it is replaced.
    if (/not permitted/i.test(stderr)) return new NftError("permission", "this needs the capability CAP_NET_ADMIN");
    return new NftError("refused", `nft: ${stderr === "" ? "the process has ended, and its table is gone" : stderr}`);
  }

  /** Debian has nft in /usr/sbin, which is not in every service's PATH. */
  #environment(): NodeJS.ProcessEnv {
    return { PATH: `${this.env["PATH"] ?? ""}:/usr/sbin:/sbin`, LC_ALL: "C" };
  }
}

function nftMissingError(): NftError {
  return new NftError("missing", "this needs the program nft: install nftables");
}

function createTableCommands(table: string): string[] {
  const lines = [`add table inet ${table} { flags owner; }`];
  for (const [hook, spec] of Object.entries(CHAIN_HOOKS))
    lines.push(`add chain inet ${table} ${hook} { ${spec}; policy accept; }`);
  for (const [name, { hook, match }] of Object.entries(COUNTER_SETS)) {
    for (const { suffix, addr, type } of ADDRESS_FAMILIES) {
      const types = match.map((field) => (field.startsWith("ADDR") ? type : "inet_service")).join(" . ");
      const ports = match.some((field) => field.startsWith("th")) ? "meta l4proto { tcp, udp } " : "";
      lines.push(`add set inet ${table} ${name}${suffix} { type ${types}; counter; }`);
      lines.push(
        `add rule inet ${table} ${hook} ${ports}${match.map((field) => field.replace("ADDR", addr)).join(" . ")} @${name}${suffix}`,
      );
    }
  }
  return lines;
}

function setNameOf(counter: Counter): string {
  return `${counter.kind}_${counter.direction}${isIPv6(counter.address) ? "6" : ""}`;
}

function elementText({ address, port, other }: Counter): string {
  return [address, port, other].filter((part) => part !== undefined).join(" . ");
}

/**
 * Parses an nft listing into bytes by counterId(). After `set NAME {`, each element has the form `ADDRESS . PORT .
 * ADDRESS counter packets N bytes N`.
 */
export function parseCounters(listed: string): Map<string, number> {
  const counts = new Map<string, number>();
  for (const section of listed.split(/^\s*set /m).slice(1)) {
    const [, kind, direction] = /^(served|own|peer|far)_(in|out)6? \{/.exec(section) ?? [];
    if (kind === undefined || direction === undefined) continue;
    for (const [, element, bytes] of section.matchAll(
      /([0-9a-f.:]+(?: \. [0-9a-f.:]+)*) counter packets \d+ bytes (\d+)/g,
    )) {
      const [address, port, other] = element?.split(" . ") ?? [];
      counts.set(counterId({ kind, direction, address, port, other }), Number(bytes));
    }
  }
  return counts;
}
