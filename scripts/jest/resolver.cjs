// TypeScript imports its own files by the names of their outputs, as in "./clock.js". This finds their sources for jest.
const { existsSync } = require("node:fs");
const { resolve } = require("node:path");

module.exports = (request, options) => {
  if (/^\..*\.c?js$/.test(request) && !options.basedir.includes("node_modules")) {
    const source = resolve(options.basedir, request.replace(/js$/, "ts"));
    if (existsSync(source)) return source;
  }
  return options.defaultResolver(request, options);
};
