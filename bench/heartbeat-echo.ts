/**
 * This gRPC server is the baseline that network-heartbeats.ts forks. It responds to each heartbeat with as many bytes
 * as a nonce has, and verifies nothing. It sends its port to the parent process.
 */
import { Server, ServerCredentials, type ServerDuplexStream } from "@grpc/grpc-js";
import { BeaconNetworkDefinition } from "../src/api/messages/service-definition.js";

const nonce = Buffer.alloc(40, 7);
const server = new Server();
server.addService(
  { Heartbeat: BeaconNetworkDefinition.Heartbeat },
  {
    Heartbeat: (call: ServerDuplexStream<object, object>) => {
      call.on("data", () => call.write({ nonce }));
      call.once("end", () => call.end());
      call.on("error", () => {}); // A client may disconnect at any time.
    },
  },
);
server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), (error, port) => {
  if (error !== null) throw error;
  process.send?.(port);
});
process.once("disconnect", () => process.exit());
