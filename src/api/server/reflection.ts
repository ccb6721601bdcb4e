/**
 * Builds the gRPC reflection service, for grpcurl and similar tools, from the files in proto/. protobufjs 8.8 omits
 * imports and the names of map entries, which grpcurl needs, so both are added here.
 */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import type { ReflectionService } from "@grpc/reflection";
import type protobuf from "protobufjs";
import type { IDescriptorProto, IFieldDescriptorProto, IFileDescriptorProto } from "protobufjs/ext/descriptor.js";
// oxlint-disable-next-line import/default -- The exports of a CommonJS file are its default export.
import packages from "./lazy-packages.cjs";

/** This file imports cluster.proto. */
const PROTO_FILE = "ibrl.proto";
const HEALTH_SERVICE = "grpc.health.v1.Health";
/**
 * Lists the imports of each file descriptor. protobufjs creates one descriptor per package, named after the package.
 */
const IMPORTS_BY_PROTO_FILE: Readonly<Record<string, readonly string[]>> = {
  "cluster_services_api.proto": ["google_protobuf.proto"],
  "ibrl_v1.proto": ["cluster_services_api.proto"],
};

/**
 * Builds the reflection service for the port's `services`, and throws if the directory proto/ is missing. Its npm
 * packages are loaded only by this call, to save memory (late-service.ts).
 */
export function reflectionService(services: readonly string[]): ReflectionService {
  const { ReflectionService } = packages.reflection();
  const { protoPath: healthProto } = packages.health();
  const { Root } = packages.protobuf();
  const descriptor = packages.descriptor();
  const root = new Root().loadSync([join(findProtoDirectory(import.meta.dirname), PROTO_FILE), healthProto], {
    keepCase: true,
  });
  const { file: files } = (
    root.resolveAll() as protobuf.Root & { toDescriptor(syntax: string): { file: IFileDescriptorProto[] } }
  ).toDescriptor("proto3");
  const fileDescriptorProtos = files.map((file) =>
    Buffer.from(descriptor.FileDescriptorProto.encode(withImportsAndMapNames(file)).finish()),
  );
  // ReflectionService reads only the file descriptors of a definition, so `type` can be empty.
  return new ReflectionService(
    {
      contract: { format: "Protocol Buffer 3 DescriptorProto", type: {}, fileDescriptorProtos },
    },
    { services: [...services, HEALTH_SERVICE] },
  );
}

/** Searches the parent directories for proto/, because this file is at different depths in dist/ and build/. */
function findProtoDirectory(from: string): string {
  for (let directory = from; ; directory = dirname(directory)) {
    const candidate = join(directory, "proto");
    if (existsSync(join(candidate, PROTO_FILE))) return candidate;
    if (dirname(directory) === directory)
      throw new Error(`cannot find proto/${PROTO_FILE} above ${from}: the package is incomplete`);
  }
}

function withImportsAndMapNames(file: IFileDescriptorProto): IFileDescriptorProto {
  for (const message of file.messageType ?? []) nameMapEntries(message);
  return { ...file, dependency: [...(IMPORTS_BY_PROTO_FILE[file.name ?? ""] ?? [])] };
}

/** Names map entries as descriptor.proto requires: the entry type of `map<…> my_field` is `MyFieldEntry`. */
function nameMapEntries(message: IDescriptorProto): void {
  for (const nested of message.nestedType ?? []) {
    nameMapEntries(nested);
    if (nested.options?.mapEntry !== true) continue;
    const field = (message.field ?? []).find((f: IFieldDescriptorProto) => f.typeName === nested.name);
    nested.name = `${pascalCase(field?.name ?? "")}Entry`;
    if (field !== undefined) field.typeName = nested.name;
  }
}

function pascalCase(name: string): string {
  return name.replace(/(?:^|_)([a-z])/g, (_match, letter: string) => letter.toUpperCase());
}
