/** This file has the parts of the API that only clients of release 0.1 use. */
import type { MethodDefinition } from "@grpc/grpc-js";
import type { CallContext } from "./calls.js";
import { type ReadHandler, type Route, errorResponse } from "./http-route.js";

/**
 * Serves a gRPC method over HTTP, with the same path and protobuf bytes. The CLI of release 0.1 first tries HTTP on the
 * gRPC port plus one, and accepts the response only if the header `ibrl-grpc-port` names that gRPC port.
 */
export function protobufRoute<Request, Response>(
  { requestDeserialize, responseSerialize }: MethodDefinition<Request, Response>,
  handler: (request: Request, call: CallContext) => Promise<Response>,
): Route {
  const read: ReadHandler = async ({ grpcPort }, { body, signal }) => {
    const port = grpcPort?.();
    if (port === undefined) return errorResponse(404, "use gRPC for this call");
    return {
      status: 200,
      body: responseSerialize(await handler(requestDeserialize(body), { signal })),
      contentType: "application/protobuf",
      headers: { "ibrl-grpc-port": String(port) },
    };
  };
  return { methods: ["POST"], read };
}
