/**
 * Provides the ACL token for each call to Consul. A token file is read again when it changes, so a new token needs no
 * restart. If Consul refuses a call, the file is always read again, because its timestamp can miss a change.
 */
import { stat } from "node:fs/promises";
import { readTokenFile } from "../../base/node/read-file.js";

const TOKEN_FILE_VARIABLE = "CONSUL_HTTP_TOKEN_FILE";

export class TokenSource {
  #cached: { fingerprint: string; token: string | null } | null = null;

  constructor(
    private readonly staticToken: string | null,
    private readonly file: string | null,
  ) {}

  /**
   * Returns null if no token is set, so that Consul uses its anonymous token. Rejects only if the file has never been
   * readable.
   */
  async current(): Promise<string | null> {
    if (this.file === null) return this.staticToken;
    const { ino, size, mtimeNs } = (await stat(this.file, { bigint: true }).catch(() => undefined)) ?? {};
    const fingerprint = `${ino}:${size}:${mtimeNs}`;
    try {
      if (this.#cached?.fingerprint !== fingerprint)
        this.#cached = { fingerprint, token: readTokenFile(TOKEN_FILE_VARIABLE, this.file) };
    } catch (error) {
      if (this.#cached === null) throw error; // The previous token stays in use while the file is being replaced.
    }
    return this.#cached.token ?? this.staticToken;
  }

  /**
   * Reads the token file again regardless of its timestamp, and returns true if its token differs from the token
   * `used`.
   */
  async reloadAndCheckChanged(used: string | null): Promise<boolean> {
    if (this.file === null) return false;
    this.#cached = this.#cached === null ? null : { ...this.#cached, fingerprint: "" };
    return (await this.current()) !== used;
  }
}
