/**
 * Decides from a task's specification whether it keeps files in its own directory, which a replacement would not have.
 * Most paths there are configuration or programs, which a template or an artifact provides again.
 */
import { posix } from "node:path";
import type { JsonObject } from "../../../base/json/json-fields.js";
import { writableRelativeMountsOf } from "./driver-mounts.js";

export interface TaskFiles {
  config: JsonObject;
  env: ReadonlyMap<string, string>;
  templates: readonly { text: string; destination: string }[];
  artifacts: readonly { destination: string }[];
}

const DATA_WORDS = "data|db|database|storage|store|state|uploads?|media|files";
/** Matches a directory's name such as `data`, `pgdata` or `user-uploads`. */
const DATA_NAME = new RegExp(`(?:data|(?:^|[_-])(?:${DATA_WORDS}))(?:[_-]?dir)?$`, "i");
/** Matches the text before the value of a setting such as `--data-dir`, `UPLOAD_PATH` or `storage.tsdb.path`. */
const DATA_SETTING = new RegExp(`(?:${DATA_WORDS})[._-]?(?:dir|directory|folder|home|path|root)?["'\\s:=]+$`, "i");
const SETTING_LENGTH = 40;

/** Matches the variable for `local/` as Nomad, a shell or a template writes it. */
const TASK_DIRECTORY = /(?:\$\{?|\{\{-? ?(?:env|mustEnv) ")NOMAD_TASK_DIR(?:\}|" ?-?\}\})?(?:"?\/)?/g;
/** Matches a path in `local/`, which a container also has as `/local/`, but not one in `/usr/local/`. */
const LOCAL_PATH = /(?<![\w./-])(?:\.?\/)?local\/[\w./-]*/g;
/** The allocation's directory has a rule of its own, Nomad fills `secrets/`, and logs and temporary files may be lost. */
const EXPENDABLE_MOUNT =
  /^(?:\$\{NOMAD_(?:ALLOC|SECRETS)_DIR\}|(?:\.\.\/)?alloc|secrets)(?:\/|$)|(?:^|\/)(?:logs?|tmp)$/;

/** Returns true if the name of a path in `local/`, or that of its setting, says that it holds data. */
export function hasDataDirectory({ config, env, templates }: TaskFiles): boolean {
  const rendered = new Set(templates.map(({ destination }) => normalized(destination)));
  const texts = [
    [config["entrypoint"], config["args"]]
      .flat()
      .filter((word) => typeof word === "string")
      .join(" "),
    ...[...env].map(([name, value]) => `${name}=${value}`),
    ...templates.map(({ text }) => text),
  ];
  return texts.some((text) =>
    text
      .replace(TASK_DIRECTORY, "local/")
      .matchAll(LOCAL_PATH)
      .some(({ 0: written, index, input }) => {
        const path = normalized(written);
        if (rendered.has(path)) return false;
        const before = input.slice(Math.max(0, index - SETTING_LENGTH), index);
        const [, first = ""] = path.split("/");
        const isDirectory = posix.extname(path) === "";
        return (
          DATA_NAME.test(first) || (isDirectory && (DATA_NAME.test(posix.basename(path)) || DATA_SETTING.test(before)))
        );
      }),
  );
}

/** Returns true if the task can write to a mount from its own directory, unless that only brings in its configuration. */
export function hasDataMount({ config, templates, artifacts }: TaskFiles): boolean {
  const provided = [...templates, ...artifacts].map(({ destination }) => normalized(destination));
  const unpacked = artifacts.map(({ destination }) => normalized(destination));
  return writableRelativeMountsOf(config).some(({ source, target }) => {
    const path = normalized(source);
    if (EXPENDABLE_MOUNT.test(path)) return false;
    const isFilled = provided.some((one) => isWithin(one, path)) || unpacked.some((one) => isWithin(path, one));
    // A template can also put one file into a directory of data.
    const isForData = [path, target].some((one) => DATA_NAME.test(posix.basename(one)));
    return !isFilled || isForData || /^\/var\/lib\/[\w-]+\/?$/.test(target);
  });
}

/** Returns the path from the task's directory, without a slash at its end. */
function normalized(path: string): string {
  return posix.join(".", path.replace(TASK_DIRECTORY, "local/")).replace(/\/$/, "");
}

function isWithin(path: string, directory: string): boolean {
  return directory === "." || `${path}/`.startsWith(`${directory}/`);
}
