/** Says what to do if a command cannot read Nomad's jobs. */
import type { NomadError } from "../../../agents/nomad/api.js";

/** `permission` completes the words "a token with". */
export function nomadAdvice({ code }: NomadError, permission: string): string {
  if (code === "permission") return `Set NOMAD_TOKEN to a token with ${permission}.`;
  if (code === "too-large")
    return "Nomad's response is too large for this command. Run `nomad system gc` to remove finished jobs and allocations.";
  return "Check NOMAD_ADDR.";
}
