/**
 * Packages that are evaluated on first use (late-service.ts). This file is CommonJS because `require` is synchronous,
 * and because esbuild keeps its target in a file that is already loaded. `import()` would read a file later, when a
 * package update may have deleted it.
 */
export = {
  health: () => require("grpc-health-check") as typeof import("grpc-health-check"),
  reflection: () => require("@grpc/reflection") as typeof import("@grpc/reflection"),
  protobuf: () => require("protobufjs") as typeof import("protobufjs"),
  descriptor: () => require("protobufjs/ext/descriptor.js") as typeof import("protobufjs/ext/descriptor.js"),
};
