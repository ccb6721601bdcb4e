/**
 * Checks whether a WebAssembly module may run as a policy, before it is compiled. A worker's resourceLimits do not
 * cover WebAssembly memory, so the module must declare small enough maximums for its memory and tables. The binary
 * format is in WebAssembly Core 2.0, section 5. wasm-worker.ts checks the exports after compilation.
 */

/**
 * An `ibrl` module has no imports and uses the ABI of wasm-abi.ts. An `opa` module comes from `opa build -t wasm` and
 * imports its memory.
 */
export type WasmProfile = "ibrl" | "opa";

/**
 * A memory of 16 MiB fits 50,000 candidates with their verdicts. A module of 4 MiB fits the output of `opa build`,
 * which includes OPA's evaluator.
 */
export const WASM_LIMITS = { moduleBytes: 4 * 1024 * 1024, memoryPages: 256, tableElements: 65_536 };

/** Modules from `opa build` import only these names (Open Policy Agent, "WebAssembly", ABI 1.x). */
export const OPA_IMPORTS = [
  "memory",
  "opa_abort",
  "opa_println",
  "opa_builtin0",
  "opa_builtin1",
  "opa_builtin2",
  "opa_builtin3",
  "opa_builtin4",
];

export type ModuleCheckResult = { ok: true; profile: WasmProfile } | { ok: false; detail: string };

interface ModuleDeclarations {
  imports: { module: string; name: string }[];
  /** The lists have the maximum size of each memory and table, or undefined for one that declares none. */
  memories: (number | undefined)[];
  tables: (number | undefined)[];
}

/** Returns the module's profile, or the reason why it is not allowed. The function never throws. */
export function inspectModule(bytes: Uint8Array): ModuleCheckResult {
  try {
    if (bytes.length > WASM_LIMITS.moduleBytes)
      throw new ModuleRefusedError(`is too large: ${bytes.length} bytes, limit ${WASM_LIMITS.moduleBytes}`);
    return { ok: true, profile: validateAndDetectProfile(readSections(new WasmByteReader(bytes))) };
  } catch (error) {
    return {
      ok: false,
      detail: `the module ${error instanceof ModuleRefusedError ? error.message : `cannot be read: ${error}`}`,
    };
  }
}

function validateAndDetectProfile({ imports, memories, tables }: ModuleDeclarations): WasmProfile {
  const isOpa =
    imports.length > 0 && imports.every(({ module, name }) => module === "env" && OPA_IMPORTS.includes(name));
  const system = imports.find(({ module }) => /^(wasi|go(js)?$)/.test(module));
  if (system !== undefined)
    throw new ModuleRefusedError(
      `imports ${system.module}.${system.name}. A policy must not import anything, so ` +
        "Go and WASI targets are not supported. Use AssemblyScript, C or Rego",
    );
  if (imports.length > 0 && !isOpa) {
    const named = imports.map(({ module, name }) => `${module}.${name}`).join(", ");
    throw new ModuleRefusedError(
      `imports ${named}. A policy must not import anything, except what opa build needs (AssemblyScript: --use abort=)`,
    );
  }
  for (const maximum of tables) {
    if (maximum === undefined) throw new ModuleRefusedError("has a table without a maximum");
    if (maximum > WASM_LIMITS.tableElements)
      throw new ModuleRefusedError(`has a table of up to ${maximum} elements, limit ${WASM_LIMITS.tableElements}`);
  }
  if (isOpa && memories.length > 0) throw new ModuleRefusedError("has its own memory beside the imported one");
  if (isOpa) return "opa";
  if (memories.length !== 1) throw new ModuleRefusedError(`has ${memories.length} memories, but must have one`);
  const [pages] = memories;
  if (pages === undefined)
    throw new ModuleRefusedError(
      "has a memory without a maximum (AssemblyScript: --maximumMemory 64; lld: --max-memory=4194304)",
    );
  if (pages > WASM_LIMITS.memoryPages)
    throw new ModuleRefusedError(`has a memory of up to ${pages} pages of 64 KiB, limit ${WASM_LIMITS.memoryPages}`);
  return "ibrl";
}

/** The message of this error completes a sentence that starts with "the module". */
class ModuleRefusedError extends Error {}

const SECTION_IDS = { import: 2, table: 4, memory: 5 } as const;
const IMPORT_KINDS = { function: 0, table: 1, memory: 2, global: 3 } as const;

function readSections(reader: WasmByteReader): ModuleDeclarations {
  if (reader.text(4) !== "\0asm" || reader.text(4) !== "\x01\0\0\0")
    throw new ModuleRefusedError("is not WebAssembly of version 1");
  const declared: ModuleDeclarations = { imports: [], memories: [], tables: [] };
  while (!reader.atEnd) {
    const id = reader.byte();
    const section = reader.subReader(reader.u32());
    if (id === SECTION_IDS.import) {
      for (let left = section.u32(); left > 0; left--) readImport(section, declared);
    } else if (id === SECTION_IDS.table) {
      for (let left = section.u32(); left > 0; left--) declared.tables.push(readTable(section));
    } else if (id === SECTION_IDS.memory) {
      for (let left = section.u32(); left > 0; left--) declared.memories.push(readMaximum(section));
    }
  }
  return declared;
}

function readImport(section: WasmByteReader, declared: ModuleDeclarations): void {
  declared.imports.push({ module: section.text(section.u32()), name: section.text(section.u32()) });
  const kind = section.byte();
  if (kind === IMPORT_KINDS.function) section.u32();
  else if (kind === IMPORT_KINDS.table) declared.tables.push(readTable(section));
  else if (kind === IMPORT_KINDS.memory) readMaximum(section); // The host sets the maximum of an imported memory.
  else if (kind === IMPORT_KINDS.global) section.subReader(2);
  else throw new ModuleRefusedError(`imports something of kind ${kind}`);
}

function readTable(section: WasmByteReader): number | undefined {
  const type = section.byte();
  if (type !== 0x70 && type !== 0x6f) throw new ModuleRefusedError("has a table of a kind that policies do not need");
  return readMaximum(section);
}

/**
 * Reads a size limit. Flag 0 means no maximum, and 1 means that one follows. Higher flags mark a shared or 64-bit
 * memory, which is refused.
 */
function readMaximum(section: WasmByteReader): number | undefined {
  const flags = section.byte();
  if (flags > 1) throw new ModuleRefusedError("has a shared or 64-bit memory");
  section.u32(); // The minimum is skipped.
  return flags === 1 ? section.u32() : undefined;
}

class WasmByteReader {
  #offset = 0;

  constructor(private readonly bytes: Uint8Array) {}

  get atEnd(): boolean {
    return this.#offset >= this.bytes.length;
  }

  byte(): number {
    return this.#readBytes(1)[0] as number;
  }

  /** Reads an unsigned LEB128 number, the encoding of all counts and sizes. */
  u32(): number {
    let value = 0;
    for (let shift = 0; shift < 35; shift += 7) {
      const byte = this.byte();
      value += (byte & 0x7f) * 2 ** shift;
      if (byte < 0x80) {
        if (value > 0xffff_ffff) break;
        return value;
      }
    }
    throw new ModuleRefusedError("has a number of more than 32 bits");
  }

  subReader(length: number): WasmByteReader {
    return new WasmByteReader(this.#readBytes(length));
  }

  #readBytes(length: number): Uint8Array {
    if (this.#offset + length > this.bytes.length) throw new ModuleRefusedError("ends within a section");
    this.#offset += length;
    return this.bytes.subarray(this.#offset - length, this.#offset);
  }

  text(length: number): string {
    return Buffer.from(this.#readBytes(length)).toString();
  }
}
