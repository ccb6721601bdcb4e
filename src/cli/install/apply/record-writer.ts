/** Makes one run's writes of the install's record. A write rejects with CommandError if another run has begun. */
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { Plan } from "../plan/plan.js";
import { type Fallback, type InstallRecord, readRecord, writeRecord } from "../record.js";

type Content = Omit<InstallRecord, "index">;

export class RecordWriter {
  /** The record's modify index after this run's last write. */
  index: number;

  constructor(
    private readonly nomad: NomadAdmin,
    private readonly plan: Plan,
    private readonly fallback: Fallback | undefined,
  ) {
    this.index = plan.survey.record?.index ?? 0;
  }

  /** Call this method before any other change. The record keeps placement until that has ended. */
  begin(): Promise<void> {
    const { endsPlacement, survey } = this.plan;
    return endsPlacement && survey.record ? this.#write(survey.record, this.fallback) : this.storeChoices();
  }

  storeChoices(): Promise<void> {
    return this.#write(contentOf(this.plan), this.fallback);
  }

  async dropFallback(): Promise<void> {
    if (this.fallback !== undefined) await this.#write(contentOf(this.plan));
  }

  async isLatestRun(): Promise<boolean> {
    return (await readRecord(this.nomad))?.index === this.index;
  }

  async #write(content: Content, fallback?: Fallback): Promise<void> {
    this.index = await writeRecord(this.nomad, { ...content, ...(fallback && { fallback }), index: this.index });
  }
}

function contentOf({ installId, survey, choices, release, tasks }: Plan): Content {
  const items = { sidecar: tasks.sidecar.items, controller: tasks.controller.items };
  return { id: installId, consulDatacenter: survey.datacenter, choices, release, items };
}
