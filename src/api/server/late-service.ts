/**
 * Registers the health and reflection services without loading their packages. Those parse .proto files, which takes
 * 12 MB that most sidecars never need. Only the method paths are registered at the start, and the first call loads the
 * package.
 */
import type {
  handleUnaryCall,
  MethodDefinition,
  Server,
  ServiceDefinition,
  UntypedServiceImplementation,
} from "@grpc/grpc-js";

type ServiceRegistry = Pick<Server, "addService">;
type Method = MethodDefinition<unknown, unknown>;

/** Says whether a method's request and response are streams. */
type StreamingMode = Pick<Method, "requestStream" | "responseStream">;
const UNARY: StreamingMode = { requestStream: false, responseStream: false };

export const HEALTH_METHODS: Readonly<Record<string, StreamingMode>> = {
  "/grpc.health.v1.Health/Check": UNARY,
  "/grpc.health.v1.Health/List": UNARY,
  "/grpc.health.v1.Health/Watch": { requestStream: false, responseStream: true },
};
export const REFLECTION_METHODS: Readonly<Record<string, StreamingMode>> = {
  "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo": { requestStream: true, responseStream: true },
  "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": { requestStream: true, responseStream: true },
};

/**
 * Registers the gRPC methods at once, but calls `createService` only when the first of them is called. `methods` is
 * keyed by path.
 */
export function addLazyService(
  server: ServiceRegistry,
  methods: Readonly<Record<string, StreamingMode>>,
  createService: () => { addToServer(server: Server): void },
): void {
  let loaded: Map<string, Method & { handle: unknown }> | undefined;
  const load = () => {
    const found = new Map<string, Method & { handle: unknown }>();
    const addService = (service: ServiceDefinition, handlers: UntypedServiceImplementation) => {
      for (const [name, method] of Object.entries(service))
        found.set(method.path, { ...method, handle: handlers[name] ?? handlers[method.originalName ?? ""] });
    };
    createService().addToServer({ addService } satisfies ServiceRegistry as Server);
    return found;
  };
  const method = (path: string) => (loaded ??= load()).get(path) as Method & { handle: unknown };
  for (const [path, streams] of Object.entries(methods)) {
    const definition: Method = {
      path,
      ...streams,
      requestSerialize: (message) => method(path).requestSerialize(message),
      requestDeserialize: (bytes) => method(path).requestDeserialize(bytes),
      responseSerialize: (message) => method(path).responseSerialize(message),
      responseDeserialize: (bytes) => method(path).responseDeserialize(bytes),
    };
    // grpc-js passes no `done` to the handler of a stream, so this one wrapper serves both kinds of method.
    const handle: handleUnaryCall<unknown, unknown> = (call, done) =>
      (method(path).handle as typeof handle)(call, done);
    server.addService({ [path]: definition }, { [path]: handle });
  }
}
