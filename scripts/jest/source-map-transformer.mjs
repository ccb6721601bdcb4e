// A jest transformer that changes no code. It gives jest the source map that tsc wrote beside each file, which jest
// does not read by itself. Without the map, coverage would refer to the lines of the compiled JavaScript.
import { existsSync, readFileSync } from "node:fs";

export default {
  process(code, path) {
    const mapFile = `${path}.map`;
    return existsSync(mapFile) ? { code, map: JSON.parse(readFileSync(mapFile, "utf8")) } : { code };
  },
};
