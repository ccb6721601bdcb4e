/**
 * Loads the allow-lists of a federation's member clusters from files, at the start and again while the server runs. A
 * newer list replaces its predecessor. If a file is unusable, the previous list stays in force until it expires, and
 * the reason is logged once.
 */
import { readFileUpTo, MAX_SMALL_FILE_BYTES } from "../../base/node/read-file.js";
import { type AllowList, verifyAllowList } from "../../beacon/trust/allow-list.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";
import { SettingsError } from "../../runtime/settings/settings.js";

export interface MemberListsDeps {
  paths: readonly string[];
  /** A list must be signed by one of these public keys, in hex. */
  operators: ReadonlySet<string>;
  clock: Pick<Clock, "nowMs">;
  logger: { info(fields: object, message: string): void; error(fields: object, message: string): void };
}

export class MemberLists {
  /** The lists are in the same order as the paths. */
  #lists: AllowList[];
  /** The last logged error, keyed by path. */
  readonly #loggedErrors = new Map<string, string>();

  /** Throws a SettingsError that names the file if a list is unusable. */
  constructor(private readonly deps: MemberListsDeps) {
    this.#lists = deps.paths.map((path) => this.#readAllowList(path));
  }

  get current(): readonly AllowList[] {
    return this.#lists;
  }

  /** Reads the files again. Returns true if a list has changed or expired. */
  reload(): boolean {
    const { paths, logger } = this.deps;
    const next = paths.map((path, i) => {
      const before = this.#lists[i] as AllowList;
      try {
        const read = this.#readAllowList(path);
        const { datacenter, serial, issuedAtMs, nodes } = read;
        if (datacenter !== before.datacenter)
          throw unusableListError(path, `is for datacenter ${datacenter}; before it was for ${before.datacenter}`);
        const isSame = serial === before.serial && issuedAtMs === before.issuedAtMs;
        if (!isSame && serial <= before.serial)
          throw unusableListError(
            path,
            `has serial ${serial}, which is not newer than the current list's serial ${before.serial}`,
          );
        this.#loggedErrors.delete(path);
        if (isSame) return before;
        logger.info({ path, datacenter, serial, nodes: nodes.length }, "using a newer allow-list");
        return read;
      } catch (error) {
        const reason = errorMessage(error);
        if (this.#loggedErrors.get(path) !== reason)
          logger.error({ path, reason }, "cannot use an allow-list: still using the previous one until it expires");
        this.#loggedErrors.set(path, reason);
        return this.#isExpired(before) && before.nodes.length > 0 ? { ...before, nodes: [] } : before;
      }
    });
    const changed = next.some((list, i) => list !== this.#lists[i]);
    this.#lists = next;
    return changed;
  }

  #readAllowList(path: string): AllowList {
    const { operators } = this.deps;
    const result = verifyAllowList(readFileUpTo(path, MAX_SMALL_FILE_BYTES, "--admit"), undefined);
    if (!result.ok) throw unusableListError(path, `is not a signed allow-list: ${result.reason}: ${result.detail}`);
    const { record, key } = result.signed;
    if (!operators.has(key.hex))
      throw unusableListError(path, `is signed by ${key.hex}, which is not an --operator-key`);
    if (this.#isExpired(record)) throw unusableListError(path, "has expired");
    return record;
  }

  #isExpired({ expiresAtMs }: AllowList): boolean {
    return this.deps.clock.nowMs() >= (expiresAtMs ?? Number.POSITIVE_INFINITY);
  }
}

function unusableListError(path: string, problem: string): SettingsError {
  return new SettingsError("--admit", `${path} ${problem}`);
}
