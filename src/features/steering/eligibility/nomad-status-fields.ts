/** Declares the JSON that `cluster list`, `cluster faults` and the web page show. The browser imports this file too. */

export interface NomadStatus {
  /** The placement leader is null if there is none. */
  leader: string | null;
  /** The node on which the leader runs, if that is a controller. All controllers have the same name in `leader`. */
  controllerHost?: string;
  /** The leader's --nomad-eligibility, or null if that is off. */
  mode: "on" | "dry-run" | null;
  ineligible: NomadDecision[];
  /** `what` is `stays-eligible` for a bad node, or `stays` for an allocation on one. */
  declined: (NomadDecision & { what: string })[];
}

interface NomadDecision {
  node: string;
  sinceMs: number;
  reason: string;
  isDryRun: boolean;
}
