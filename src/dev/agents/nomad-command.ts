/** Gives the user a `nomad` command for the local cluster, whose binary is usually not in the PATH. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { quoteForShell } from "../../base/text/shell-word.js";

/** This line of shell drops what the `nomad` command would send of a real cluster. It also puts tokens into jobs. */
const UNSET_NOMAD_ACCESS =
  "unset NOMAD_TOKEN NOMAD_HTTP_AUTH NOMAD_NAMESPACE NOMAD_REGION CONSUL_HTTP_TOKEN VAULT_TOKEN";

export function nomadCommandPath(runFolder: string): string {
  return join(runFolder, "nomad");
}

/** The script sets the address itself, so that it cannot reach a real cluster that the user's shell points to. */
export function writeNomadCommand(runFolder: string, binary: string, url: string): void {
  const lines = ["#!/bin/sh", UNSET_NOMAD_ACCESS, `NOMAD_ADDR=${url} exec ${quoteForShell(binary)} "$@"`];
  writeFileSync(nomadCommandPath(runFolder), `${lines.join("\n")}\n`, { mode: 0o755 });
}
