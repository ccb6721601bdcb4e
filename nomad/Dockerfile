# The sidecar as an image, for nomad/sidecar-docker.nomad.hcl or any runtime with host networking:
#
#   docker build --file nomad/Dockerfile --tag hypercore-ibrl:0.3.0 .
#
# Everything is built in the first stage, from a clone or `docker build URL`. State and token come by volumes, never in a layer.
FROM node:22-bookworm-slim AS build
WORKDIR /build
COPY . .
RUN npm ci --no-audit --no-fund && npm pack && npm install --global --prefix /packed ./hypercore-ibrl-*.tgz \
    && node scripts/sbom.mjs /packed/lib/node_modules/hypercore-ibrl

FROM node:22-bookworm-slim
# Counting traffic takes nft and CAP_NET_ADMIN, and neither is here.
ENV NODE_ENV=production IBRL_STATE_DIR=/var/lib/hypercore-ibrl IBRL_LOG_FORMAT=json IBRL_TRAFFIC_METER=off
# With these, Node keeps less unused memory, and has fewer threads that take turns at its garbage.
ENV NODE_OPTIONS="--max-semi-space-size=2 --v8-pool-size=1" MALLOC_ARENA_MAX=1
COPY --from=build /packed/lib/node_modules/hypercore-ibrl /usr/lib/node_modules/hypercore-ibrl
RUN ln -s ../lib/node_modules/hypercore-ibrl/bin/run.js /usr/bin/hypercore \
    && install -d -m 0700 -o node -g node /var/lib/hypercore-ibrl
USER node
VOLUME /var/lib/hypercore-ibrl
# gRPC, HTTP, STAMP. They bind to loopback and the member address: run it in the host's network.
EXPOSE 8000 8001 8862/udp 8862
# SIGTERM leaves Consul; Docker waits 10 s by default, which is enough.
ENTRYPOINT ["/usr/bin/hypercore"]
CMD ["sidecar"]
