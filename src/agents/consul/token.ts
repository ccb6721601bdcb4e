/**
 * Provides the ACL token for each call to Consul. A token file is read again when it changes, so a new token needs no
 * restart. If Consul refuses a call, the file is always read again, because its timestamp can miss a change.
 */
import { stat } from "node:fs/promises";
import { tokenAt } from "../read-file.js";

const VARIABLE = "CONSUL_HTTP_TOKEN_FILE";

export class TokenSource {
  #read: { mark: string; token: string | null } | null = null;

  constructor(
    private readonly fixed: string | null,
    private readonly file: string | null,
  ) {}

  /**
   * Returns null if no token is set, so that Consul uses its anonymous token. Rejects only if the file has never been
   * readable.
   */
  async current(): Promise<string | null> {
    if (this.file === null) return this.fixed;
    const { ino, size, mtimeNs } = (await stat(this.file, { bigint: true }).catch(() => undefined)) ?? {};
    const mark = `${ino}:${size}:${mtimeNs}`;
    try {
      if (this.#read?.mark !== mark) this.#read = { mark, token: tokenAt(VARIABLE, this.file) };
    } catch (error) {
      if (this.#read === null) throw error; // The previous token stays in use while the file is being replaced.
    }
    return this.#read.token ?? this.fixed;
  }

  /** Reads the file regardless of its timestamp, and returns true if its token differs from `used`. */
  async changedSince(used: string | null): Promise<boolean> {
    if (this.file === null) return false;
    this.#read = this.#read === null ? null : { ...this.#read, mark: "" };
    return (await this.current()) !== used;
  }
}
