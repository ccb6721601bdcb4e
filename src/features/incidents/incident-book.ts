import type { Incident, Told } from "../../beacon/incidents/incident.js";

/** The notifier reads the incidents through this interface, and records in it what it has told. */
export interface IncidentBook {
  /**
   * The field is true while this sidecar is the cluster's writer and has read the stored incidents. It is false while
   * the sidecar cannot renew its lease, because another one may have taken over.
   */
  readonly isWriter: boolean;
  /** The field is true from the moment at which this sidecar becomes the writer until it sees another writer. */
  readonly wasLastWriter: boolean;
  /** Returns all incidents, including changes that are not stored yet. The list is empty unless `isWriter` is true. */
  incidents(): readonly Incident[];
  /** Records a delivered notification. The writer stores it with the incident, and retries if Consul fails. */
  markTold(id: string, told: Told): void;
}
