/**
 * Manages an nftables table that accepts every packet and counts those whose addresses and ports are in its sets. An
 * `nft` child process owns the table, so other programs cannot change it. If the sidecar ends for any reason, that
 * process ends too and the kernel deletes the table. This needs CAP_NET_ADMIN. nft-rules.ts has the rules.
 */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { isIP, isIPv6 } from "node:net";
import { createInterface } from "node:readline";
import type { AddressRange } from "../../../sidecar/measure/tariff.js";
import { type Counter, counterId } from "./counters.js";
import type { HostNetwork } from "./host-network.js";
import { createTableCommands, dockerCommands, uplinkCommands } from "./nft-rules.js";

/** Creating the table or listing full sets can take many seconds with the CPU share of a Nomad task on a busy host. */
const NFT_TIMEOUT_MS = 30_000;
/** Each poll starts a process that competes with the one that creates the table, so the pause grows by this step. */
const TABLE_POLL_STEP_MS = 50;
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
  #nodeAddresses: ReadonlySet<string> = new Set();
  #sentUplinkCommands = "";
  #hasDockerRules = false;

  constructor(
    /** The table's name may contain letters, digits and underscores. */
    private readonly name: string,
    private readonly env: NodeJS.ProcessEnv,
    private readonly ranges: readonly AddressRange[],
  ) {}

  get isOpen(): boolean {
    return this.#ownerProcess?.exitCode === null && this.#ownerProcess.signalCode === null;
  }

  /** Creates the table and resolves when it counts. Rejects with NftError. */
  async open(network: HostNetwork, signal: AbortSignal): Promise<void> {
    await this.close();
    this.#stderr = "";
    this.#nodeAddresses = new Set();
    this.#sentUplinkCommands = uplinkCommands(this.name, network).join("; ");
    this.#hasDockerRules = false;
    const owner = spawn("nft", ["-i"], { env: this.env, stdio: ["pipe", "ignore", "pipe"] });
    this.#ownerProcess = owner;
    const failed = new Promise<never>((_, reject) => {
      owner.once("error", (error: NodeJS.ErrnoException) =>
        reject(error.code === "ENOENT" ? nftMissingError() : new NftError("refused", error.message)),
      );
      owner.once("exit", () => reject(this.#errorFromStderr()));
    });
    failed.catch(() => {});
    owner.stdin?.on("error", () => {}); // the process has ended, which `exit` reports
    // nft also repeats a failed command, and in a chroot it warns that it has no terminal database.
    createInterface(owner.stderr).on("line", (line) => {
      if (/error|not permitted/i.test(line)) this.#stderr = `${this.#stderr} ${line}`.slice(-STDERR_TAIL_CHARS);
    });
    // One line is one transaction, so the table cannot exist with some of its rules or uplinks missing.
    this.#send([...createTableCommands(this.name, this.ranges), this.#sentUplinkCommands].join("; "));
    this.follow(network);
    try {
      await Promise.race([failed, this.#waitForTable(signal)]);
    } catch (error) {
      await this.close();
      throw error;
    }
  }

  /** Returns the version of nft, such as `1.0.6`, or undefined if it cannot be read. */
  nftVersion(signal: AbortSignal): Promise<string | undefined> {
    return new Promise((resolve) => {
      execFile("nft", ["--version"], { env: this.env, timeout: NFT_TIMEOUT_MS, signal }, (_, stdout) =>
        resolve(/ v([\d.]+)/.exec(stdout)?.[1]),
      );
    });
  }

  /** Counts on the current uplinks, and starts to recognize containers once Docker runs. */
  follow({ hasDockerNat, ...choice }: HostNetwork): void {
    const commands = uplinkCommands(this.name, choice).join("; ");
    if (commands !== this.#sentUplinkCommands) this.#send(commands);
    this.#sentUplinkCommands = commands;
    // If the kernel refuses these rules, Docker's containers are counted only at their ports, and marked so.
    if (hasDockerNat && !this.#hasDockerRules) this.#send(dockerCommands(this.name).join("; "));
    this.#hasDockerRules ||= hasDockerNat;
  }

  /** Returns the byte counters, keyed by counterId(). They restart at 0 with each open(). Rejects with NftError. */
  async read(signal: AbortSignal): Promise<Map<string, number>> {
    let listed = await this.#runNftList(signal);
    if (listed === undefined) throw this.#errorFromStderr();
    // The senders are listed last, so that no bytes of an address are read before its new user is known.
    if (this.#hasDockerRules)
      for (const family of ["ip", "bridge"]) listed += (await this.#runNftList(signal, family)) ?? "";
    signal.throwIfAborted();
    return parseCounters(listed);
  }

  updateSets(added: readonly Counter[], removed: readonly Counter[]): void {
    this.#changeElements("delete", removed.map(elementOf));
    this.#changeElements("add", added.map(elementOf));
  }

  /** Traffic with these addresses is never counted as the internet's. They must come from canonicalAddress(). */
  setNodeAddresses(addresses: ReadonlySet<string>): void {
    const onlyIn = (these: ReadonlySet<string>, others: ReadonlySet<string>) =>
      [...these].filter((text) => !others.has(text)).map((text) => ({ set: isIPv6(text) ? "nodes6" : "nodes", text }));
    this.#changeElements("delete", onlyIn(this.#nodeAddresses, addresses));
    this.#changeElements("add", onlyIn(addresses, this.#nodeAddresses));
    this.#nodeAddresses = addresses;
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

  #changeElements(verb: "add" | "delete", elements: readonly ReturnType<typeof elementOf>[]): void {
    for (const set of new Set(elements.map((element) => element.set))) {
      const texts = elements.filter((element) => element.set === set).map(({ text }) => text);
      while (texts.length > 0)
        this.#send(`${verb} element inet ${this.name} ${set} { ${texts.splice(0, MAX_ELEMENTS_PER_COMMAND).join()} }`);
    }
  }

  #send(line: string): void {
    this.#ownerProcess?.stdin?.write(`${line}\n`);
  }

  async #waitForTable(signal: AbortSignal): Promise<void> {
    const until = performance.now() + NFT_TIMEOUT_MS;
    for (let polls = 1; ; polls += 1) {
      // An error that arrives during the listing can be about Docker's rules, which follow the table and may fail.
      const hadError = this.#stderr !== "";
      if ((await this.#runNftList(signal)) !== undefined) return;
      if (hadError || signal.aborted) throw this.#errorFromStderr();
      if (performance.now() > until)
        throw new NftError("timeout", `nft did not create the table within ${NFT_TIMEOUT_MS} ms`);
      await new Promise((resolve) => setTimeout(resolve, polls * TABLE_POLL_STEP_MS));
    }
  }

  /**
   * Returns nft's output for the table, or undefined if the table does not exist or reading it is not permitted. The
   * output is text, because nft 1.0.6 prints invalid JSON for a table with an owner.
   */
  #runNftList(signal: AbortSignal, family = "inet"): Promise<string | undefined> {
    return new Promise((resolve, reject) => {
      execFile(
        "nft",
        ["-n", "list", "table", family, this.name],
        { env: this.env, timeout: NFT_TIMEOUT_MS, maxBuffer: MAX_NFT_OUTPUT_BYTES, signal },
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
}

function nftMissingError(): NftError {
  return new NftError("missing", "this needs the program nft: install nftables");
}

function elementOf({ kind, direction, address, port, other }: Counter): { set: string; text: string } {
  const set = `${kind}_${direction}${isIPv6(address) || isIPv6(other ?? "") ? "6" : ""}`;
  const text = kind === "uplink" ? `"${address}"` : port === undefined ? address : `${address} . ${port}`;
  if (other === undefined) return { set, text };
  if (isIP(other) === 0) return { set: `${set}_${other}`, text };
  return { set: kind === "far" ? set : `${set}_pairs`, text: `${text} . ${other}` };
}

/**
 * Parses an nft listing into bytes by counterId(). After `set NAME {`, each element has the form `ADDRESS . PORT .
 * ADDRESS counter packets N bytes N`.
 */
export function parseCounters(listed: string): Map<string, number> {
  const counts = new Map<string, number>();
  for (const section of listed.split(/^\s*set /m).slice(1)) {
    const [, kind, direction, part] =
      /^(served|own|far|uplink|forwarded|sender)_(in|out)6?(?:_(\w+))? \{/.exec(section) ?? [];
    if (kind === undefined || direction === undefined) continue;
    for (const [, element, bytes] of section
      .replaceAll(/"| (?:timeout|expires) \w+/g, "")
      .matchAll(/([\w.:@+-]+(?: \. [\w.:@+-]+)*) counter packets \d+ bytes (\d+)/g)) {
      const [address, ...rest] = element?.split(" . ") ?? [];
      const [port, other = part] = ["own", "uplink", "sender"].includes(kind) ? [undefined, ...rest] : rest;
      const id = counterId({ kind, direction, address, port, other });
      counts.set(id, (counts.get(id) ?? 0) + Number(bytes)); // An uplink is in the sets of both address families.
    }
  }
  return counts;
}
