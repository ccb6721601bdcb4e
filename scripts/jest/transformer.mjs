// Strips the types of a file for jest. Workers and child processes run outside jest and need JavaScript, so
// `import.meta` names the file's copy in build/, which the global set-up has just refreshed.
import { createHash } from "node:crypto";
import { dirname } from "node:path";
import { pathToFileURL } from "node:url";
import { transformSync, version } from "esbuild";
import { outputOf, transformOptions } from "../transpile.mjs";

function optionsFor(file) {
  const output = outputOf(file);
  const define = {
    "import.meta.url": JSON.stringify(pathToFileURL(output)),
    "import.meta.filename": JSON.stringify(output),
    "import.meta.dirname": JSON.stringify(dirname(output)),
  };
  // Jest reads the separate map, and a debugger the inline one.
  return { ...transformOptions(file), define, sourcemap: "both" };
}

export default {
  process(source, file) {
    const { code, map } = transformSync(source, optionsFor(file));
    // The coverage report ignores a map that is a string, and then marks the lines of the stripped code.
    return { code, map: JSON.parse(map) };
  },
  getCacheKey: (source, file, { instrument }) =>
    createHash("sha256")
      .update(JSON.stringify([version, instrument, optionsFor(file)]))
      .update(source)
      .digest("hex"),
};
