/**
 * The bash script of oclif's autocomplete plug-in completes only commands and the first flag. This adds later flags,
 * flag values and file names. The zsh script has them already.
 */
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Command, Interfaces } from "@oclif/core";
import { Config } from "@oclif/core/config";

/** Does nothing if the plug-in has written no script, or if the script is already extended. */
export async function extendCompletion(options: Interfaces.LoadOptions): Promise<void> {
  const { bin, cacheDir, commands } = await Config.load(options);
  const path = join(cacheDir, "autocomplete/functions/bash", `${bin}.bash`);
  if (!existsSync(path) || readFileSync(path, "utf8").includes(`_${bin}_arguments`)) return;
  const cases = commands.filter(({ hidden }) => !hidden).flatMap(bashCasePatterns);
  appendFileSync(
    path,
    `
_${bin}_arguments()
{
  local cur="\${COMP_WORDS[COMP_CWORD]}" before="\${COMP_WORDS[*]:1:COMP_CWORD-1} " words
  # bash splits --flag=value into three words.
  [[ "$cur" == = ]] && cur=
  before="\${before%= }"
  case "$before" in
${cases.map((line) => `    ${line} ;;`).join("\n")}
    *) _${bin}_autocomplete; return ;;
  esac
  COMPREPLY=($(compgen -W "$words" -- "$cur"))
}

# If nothing is offered, bash offers files.
complete -o default -F _${bin}_arguments ${bin}
`,
  );
}

function bashCasePatterns({ id, flags }: Command.Loadable): string[] {
  const command = `"${id.replaceAll(":", " ")} "*`;
  const shown = Object.entries(flags).filter(([, { hidden }]) => !hidden);
  const values = shown.flatMap(([name, flag]) => {
    // The sidecar's settings list their choices only in `helpValue`, as "a|b|c".
    const choices =
      flag.type === "option" && (flag.options ?? /^[a-z-]+(\|[a-z-]+)+$/.exec(String(flag.helpValue))?.[0].split("|"));
    return choices ? [`${command}"--${name} ") words="${choices.join(" ")}"`] : [];
  });
  return [...values, `${command}) [[ "$cur" == -* ]] && words="${shown.map(([name]) => `--${name}`).join(" ")}"`];
}
