/**
 * Loads the files of dist/program/ (scripts/bundle.mjs), with the code that V8 compiled of them in earlier runs. That
 * code is kept in a folder which only this user can change, since what is in it is run. Without such a folder all works
 * the same, only slower. Node's own cache (module.enableCompileCache) is not in Node 20.
 */
const fs = require("node:fs");
const {
  closeSync,
  fstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} = fs;
const { devNull, userInfo } = require("node:os");
const { dirname, isAbsolute, join } = require("node:path");
const { Script } = require("node:vm");

const builds = join(__dirname, "../dist/program");
const [build] = readdirSync(builds);
const program = join(builds, build);
/** How often what was compiled since is added. */
const RENEW_MS = 3_600_000;
/** Builds that are gone. */
const FORGET_MS = 30 * 86_400_000;

/** A relative path would be another folder wherever a command is run. */
const absolute = (path) => (isAbsolute(path ?? "") ? path : undefined);
const home = absolute(process.env.HOME) ?? systemHome();

/** The system does not know the user in many containers. Nothing can be kept then. */
function systemHome() {
  try {
    return userInfo().homedir;
  } catch {
    return devNull;
  }
}

/**
 * Each command has a folder, so that none reads what only others need, and none uses what was compiled for other flags
 * of Node: the sidecar has some. Arguments, as in `probe HOST`, make no folder. Nor does it use what another version of
 * Node compiled: V8 refuses that only if its own version differs, and else crashes.
 */
const words = process.argv.slice(2, 4);
const commands = join(__dirname, "../dist/commands");
const isCommand = (all) => all.every((word) => /^[a-z-]+$/.test(word)) && found(join(commands, `${all.join("/")}.js`));
const command = [words, words.slice(0, 1)].find(isCommand);
const cache = join(
  absolute(process.env.XDG_CACHE_HOME) ?? join(home, ".cache"),
  "hypercore",
  "compiled",
  [build, process.version, ...(command ?? [])].join("-"),
);
const isCached = isOwn(cache);
const modules = new Map();
const scripts = new Map();
let isComplete = true;
/**
 * Files are read into this one after the other: memory that was used before is quicker than new memory. A daemon need
 * not keep it.
 */
let used = new WeakRef(Buffer.allocUnsafeSlow(1 << 20));

/** @param {string} part a file of dist/program/, and the name of one of the modules in it */
function load(part) {
  const loaded = modules.get(part);
  if (loaded !== undefined) return loaded.exports;
  const [file, name] = part.split("/");
  const module = { exports: {} };
  modules.set(part, module);
  partsOf(file)[name](module.exports, requireFrom, module, join(program, file), program, (id) => import(id));
  return module.exports;
}

function partsOf(name) {
  const known = scripts.get(name);
  if (known !== undefined) return known.parts;
  const filename = join(program, name);
  const source = read(filename).latin1Slice();
  const cachedData = isCached ? compiled(join(cache, name)) : undefined;
  const script = new Script(source, { filename, cachedData });
  if (cachedData === undefined || script.cachedDataRejected) isComplete = false;
  const parts = script.runInThisContext();
  scripts.set(name, { script, parts });
  return parts;
}

const requireFrom = Object.assign((id) => (id.startsWith("./") ? load(id.slice(2)) : require(id)), require);

function compiled(file) {
  try {
    return read(file);
  } catch {
    return undefined;
  }
}

/** Until the next file is read. */
function read(path) {
  const file = openSync(path, "r");
  try {
    const { size } = fstatSync(file);
    let buffer = used.deref();
    if (buffer === undefined || size > buffer.length) used = new WeakRef((buffer = Buffer.allocUnsafeSlow(size)));
    return buffer.subarray(0, readSync(file, buffer, 0, size, 0));
  } finally {
    closeSync(file);
  }
}

process.once("exit", (code) => {
  if (code > 128) return; // a signal ended it
  try {
    if (isComplete && Date.now() - found(cache)?.mtimeMs < RENEW_MS) return;
    if (!madeFolder(cache)) return;
    for (const [name, { script }] of scripts) {
      const file = join(cache, name);
      const written = `${file}.${process.pid}`;
      try {
        writeFileSync(written, script.createCachedData(), { mode: 0o600 });
        renameSync(written, file); // another process may be reading it
      } catch (error) {
        rmSync(written, { force: true }); // a part of it, on a full disk
        throw error;
      }
    }
    for (const other of readdirSync(dirname(cache))) {
      const folder = join(dirname(cache), other);
      if (Date.now() - statSync(folder).mtimeMs > FORGET_MS) rmSync(folder, { recursive: true });
    }
  } catch {
    // A full or read-only disk.
  }
});

/**
 * Not in the home of another user, as with sudo: that user could not write there any more. A home that does not exist
 * is not made. Folders are made one by one, since Node never ends making several at once below some paths, such as
 * /proc.
 */
function madeFolder(folder) {
  const missing = [];
  for (let above = folder; !found(above); above = dirname(above)) missing.unshift(above);
  if (missing.includes(home) || found(dirname(missing[0] ?? folder))?.uid !== userId()) return false;
  for (const each of missing) mkdirSync(each, { mode: 0o700 });
  return isOwn(folder);
}

/** Undefined also if a part of the path cannot be read, or is a file. */
function found(path) {
  try {
    return statSync(path, { throwIfNoEntry: false });
  } catch {
    return undefined;
  }
}

/** Only this user can write there. */
function isOwn(folder) {
  const entry = found(folder);
  return entry?.uid === userId() && (process.platform === "win32" || (entry.mode & 0o022) === 0);
}

/** On Windows everything is 0, and the rights of a home folder are inherited. */
function userId() {
  return process.geteuid?.() ?? 0;
}

module.exports = { load };
