/**
 * Remembers in the state directory which notices await their resolution. The fix for a failure often restarts the
 * sender, and a sender with a revoked token can store nothing in Consul.
 */
import { join } from "node:path";
import type { Logger } from "pino";
import * as json from "../../../base/json/json-fields.js";
import { readDocument, writeDocument } from "../../../sidecar/disk/atomic-file.js";

export const NOTICE_FILE = "notices.json";

export interface OpenNotice {
  id: string;
  kind: string;
  nodes: readonly string[];
  sinceMs: number;
  resolvedText: string;
}

const openNotice = json.object({
  id: json.text,
  kind: json.text,
  nodes: json.array(json.string),
  sinceMs: json.time,
  resolvedText: json.text,
});
const openNotices = json.property("open", json.validItems(openNotice));

export interface NoticeFileDeps {
  stateDir: string;
  logger: Pick<Logger, "warn">;
}

/** No method throws, because a full disk must not hold up a message. */
export class NoticeFile {
  constructor(private readonly deps: NoticeFileDeps) {}

  read(): OpenNotice[] {
    try {
      return readDocument(join(this.deps.stateDir, NOTICE_FILE), openNotices) ?? [];
    } catch (error) {
      this.deps.logger.warn(
        { err: error },
        "could not read the list of alerts that still need a resolved notification",
      );
      return [];
    }
  }

  add(notice: OpenNotice): void {
    this.#write([...this.read(), notice]);
  }

  remove(id: string): void {
    this.#write(this.read().filter((notice) => notice.id !== id));
  }

  #write(open: readonly OpenNotice[]): void {
    try {
      writeDocument(join(this.deps.stateDir, NOTICE_FILE), { open });
    } catch (error) {
      this.deps.logger.warn(
        { err: error },
        "could not save the list of alerts that still need a resolved notification",
      );
    }
  }
}
