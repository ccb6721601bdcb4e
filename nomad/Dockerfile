# Builds the sidecar's image, for nomad/sidecar-docker.nomad.hcl or any runtime with host networking:
#
#   docker build --file nomad/Dockerfile --tag hypercore-ibrl:0.14.0 .
#
# Everything is built in the first stage, from a clone or `docker build URL`. Mount the state and the token as volumes, so that no layer has them.
FROM node:24-bookworm-slim AS build
WORKDIR /build
COPY . .
RUN npm ci --no-audit --no-fund && npm pack && npm install --global --prefix /packed ./hypercore-ibrl-*.tgz \
    && node scripts/sbom.mjs /packed/lib/node_modules/hypercore-ibrl

FROM node:24-bookworm-slim
# Traffic counting is off, because it needs nft and CAP_NET_ADMIN, and the image has neither.
ENV NODE_ENV=production IBRL_STATE_DIR=/var/lib/hypercore-ibrl IBRL_LOG_FORMAT=json IBRL_TRAFFIC_METER=off
# With these settings, Node keeps less unused memory and runs fewer garbage collector threads.
ENV NODE_OPTIONS="--max-semi-space-size=2 --v8-pool-size=1" MALLOC_ARENA_MAX=1
COPY --from=build /packed/lib/node_modules/hypercore-ibrl /usr/lib/node_modules/hypercore-ibrl
RUN ln -s ../lib/node_modules/hypercore-ibrl/bin/run.js /usr/bin/hypercore \
    && install -d -m 0700 -o node -g node /var/lib/hypercore-ibrl
USER node
VOLUME /var/lib/hypercore-ibrl
# The ports are gRPC, HTTP and STAMP. They bind to loopback and to the Consul agent's address, so use host networking.
EXPOSE 8000 8001 8862/udp 8862
# On SIGTERM the sidecar deregisters from Consul. Docker's default wait of 10 s is long enough for that.
ENTRYPOINT ["/usr/bin/hypercore"]
CMD ["sidecar"]
