import { doubtAbout } from "../../../../../src/agents/nomad/steering/stateless.js";

const checked = (Type: string) => ({ Services: [{ Checks: [{ Type }] }] });
const doubtOf = (group: object, job = {}) => doubtAbout({ ...checked("http"), ...group }, job);
const doubtOfTask = (task: object) => doubtOf({ Tasks: [{ Config: { image: "shop/web:1.4" } }, task] });
const templated = (EmbeddedTmpl: string) => ({ Templates: [{ EmbeddedTmpl }] });

describe("doubtAbout", () => {
  test.each([
    [checked("http"), undefined],
    [checked("gRPC"), undefined],
    [{ Services: [], Tasks: [checked("tcp"), checked("http")] }, undefined],
    [checked("tcp"), "no-web-check"],
    [checked("script"), "no-web-check"],
    [{ Services: [{}] }, "no-check"],
    [{ EphemeralDisk: { SizeMB: 300 } }, undefined],
    [{ EphemeralDisk: { SizeMB: 301 } }, "large-disk"],
    [{ Tasks: [{ KillTimeout: 60e9 }] }, undefined],
    [{ Tasks: [{ KillTimeout: 61e9 }] }, "long-kill-timeout"],
    [{ Services: [{ Tags: ["shard-${NOMAD_ALLOC_INDEX}"] }] }, "alloc-index"],
    [{ Tasks: [templated('id = {{ env "NOMAD_ALLOC_INDEX" }}')] }, "alloc-index"],
    [{ Tasks: [{ Env: { ID: "${NOMAD_ALLOC_ID}" } }] }, undefined],
  ])("the group %j gives %s", (group, doubt) => expect(doubtOf(group)).toBe(doubt));

  test("finds the allocation's index in the job's meta", () => {
    expect(doubtOf({}, { Meta: { shard: "${NOMAD_ALLOC_INDEX}" } })).toBe("alloc-index");
  });

  test.each([
    ["--dir ${NOMAD_ALLOC_DIR}/data", "data-directory"],
    ['cd "$NOMAD_ALLOC_DIR"/data/db', "data-directory"],
    ['dir {{ env "NOMAD_ALLOC_DIR" -}}/data', "data-directory"],
    ['{{ printf "%s/data" (env "NOMAD_ALLOC_DIR") }}', "data-directory"],
    ["../alloc/data:/var/lib/app", "data-directory"],
    ["/alloc/data", "data-directory"],
    ["--database ${NOMAD_ALLOC_DIR}/ledger", "data-directory"],
    ["cd $NOMAD_ALLOC_DIR", "data-directory"],
    ["/alloc/uploads", "data-directory"],
    ["--log ${NOMAD_ALLOC_DIR}/logs/a.log --out ${NOMAD_ALLOC_DIR}/logstash", "data-directory"],
    ["local/orders.sqlite3", "data-directory"],
    ["sqlite:///orders", "data-directory"],
    ["${NOMAD_TASK_DIR}/state.db", "data-directory"],
    ["${NOMAD_TASK_DIR}/data", "data-directory"],
    ["-data-dir=local/data", "data-directory"],
    ['cd "$NOMAD_TASK_DIR"/uploads/', "data-directory"],
    ['root = "{{ env "NOMAD_TASK_DIR" }}/app/storage"', "data-directory"],
    ["/local/pgdata", "data-directory"],
    ["./local/data/orders.json", "data-directory"],
    ["--storage.tsdb.path=local/series", "data-directory"],
    ["--data-dir ${NOMAD_TASK_DIR}", "data-directory"],
    ["/usr/local/data /opt/app/local/data http://db.local/data", undefined],
    ["--config ${NOMAD_TASK_DIR}/data.yml --root local/public --db local/db.env", undefined],
    ["--database local --cache-dir local/cache local/app/db/migrations", undefined],
    ["${NOMAD_ALLOC_DIR}/logs", undefined],
    ['{{ env "NOMAD_ALLOC_DIR" }}/tmp/cache', undefined],
    ["unix:/alloc/run/app.sock", undefined],
    ["/jemalloc/data local/app.conf", undefined],
    ["postgres://primary.db/shop http://orders.db.service.consul", undefined],
  ])("the text %s gives %s, in an argument, a variable or a template", (text, doubt) => {
    const tasks = [{ Config: { args: [text] } }, { Env: { DIR: text } }, templated(text)];
    expect(tasks.map(doubtOfTask)).toEqual([doubt, doubt, doubt]);
  });

  test.each([
    ["redis:7", "data-store"],
    ["docker://docker.io/bitnami/postgresql-repmgr:16", "data-store"],
    ["confluentinc/cp-kafka@sha256:0a1b", "data-store"],
    ["mcr.microsoft.com/mssql/server:2022", "data-store"],
    ["${REGISTRY}/neo4j:${VERSION}", "data-store"],
    ["team/mysql8:1", "data-store"],
    ["oliver006/redis_exporter:v1.5", undefined],
    ["postgrest/postgrest:v12", undefined],
    ["redis.example.com/web:1", undefined],
    ["shop/web:2-with-redis", undefined],
    ["nginx", "unpinned-image"],
    ["nginx:latest", "unpinned-image"],
    ["registry:5000/web", "unpinned-image"],
    ["${meta.registry}/web:latest", "unpinned-image"],
    ["shop/web:main", "unpinned-image"],
    ["nginx:stable-alpine", "unpinned-image"],
    ["registry:5000/web2:prod", "unpinned-image"],
    ["nginx:1.27-alpine", undefined],
    ["nginx:alpine@sha256:0a1b", undefined],
    ["shop/web:build-${NOMAD_META_build}", undefined],
    ["hashicorp/vault:1.19", "stateful-server"],
    ["hashicorp/consul-enterprise:1.21-ent", "stateful-server"],
    ["quay.io/prometheus/alertmanager:v0.28.0", "stateful-server"],
    ["hashicorp/consul-template:0.40", undefined],
    ["metalmatze/alertmanager-bot:0.4", undefined],
    ["shop/card-vault:3", undefined],
    ["registry:5000/web:2", undefined],
    ["nginx@sha256:0a1b", undefined],
    ["nginx:latest@sha256:0a1b", undefined],
    ["${NOMAD_META_image}", undefined],
    ["nginx:${NOMAD_META_tag}", undefined],
  ])("the image %s gives %s", (image, doubt) => expect(doubtOfTask({ Config: { image } })).toBe(doubt));

  test.each([
    [{ command: "/usr/bin/redis-server", args: ["--port", 6379] }, "data-store"],
    [{ args: ["memcached", "-m", "64"] }, "data-store"],
    [{ entrypoint: ["tini", "--"], command: "mongod" }, "data-store"],
    [{ command: "/bin/sh", args: ["-c", "exec redis-server --port $NOMAD_PORT_db"] }, "data-store"],
    [{ command: "bash", args: ["-ec", "cd local && HEAP=1g bin/kafka-server-start.sh k.conf"] }, "data-store"],
    [{ command: "/bin/sh", args: ["-c", "redis-cli ping; DB=postgres exec ./web"] }, undefined],
    [{ command: "web", args: ["--cache", "redis", "--db", "postgres://db/shop?a=1&sessions=redis"] }, undefined],
    [{ command: "local/vault", args: ["server", "-config=local/vault.hcl"] }, "stateful-server"],
    [{ image: "hashicorp/vault:1.19", args: ["server"] }, "stateful-server"],
    [{ image: "hashicorp/vault:1.19", args: ["agent", "-config=local/agent.hcl"] }, undefined],
    [{ command: "sh", args: ["-c", "vault kv get shop > secrets/env; exec ./web server"] }, undefined],
    [{ command: "consul", args: ["agent", "-server", "-data-dir=/consul/data"] }, "stateful-server"],
    [{ image: "hashicorp/consul:1.21", args: ["agent", "-server=false", "-server-port=8300"] }, undefined],
    [{ command: "consul", args: ["connect", "envoy", "-sidecar-for", "web"] }, undefined],
    [{ command: "local/alertmanager-0.28.0.linux-amd64/alertmanager" }, "stateful-server"],
    [{ command: "local/user-store" }, undefined],
    [{ command: 7, args: { a: 1 }, image: ["redis"] }, undefined],
  ])("the configuration %j gives %s", (Config, doubt) => expect(doubtOfTask({ Config })).toBe(doubt));

  test("finds a Consul server by its configuration", () => {
    const Config = { command: "consul", args: ["agent", "-config-dir=local/"] };
    const doubts = ["server = true", '{"server": true}', "server = false"].map((text) =>
      doubtOfTask({ Config, ...templated(text) }),
    );
    expect(doubts).toEqual(["stateful-server", "stateful-server", undefined]);
  });

  test("does not take a template's file for a data directory", () => {
    const Templates = [{ DestPath: "${NOMAD_TASK_DIR}/data/flags.json" }];
    expect(doubtOfTask({ Env: { FLAGS: "/local/data/flags.json" }, Templates })).toBeUndefined();
  });

  test.each([
    ["data:/var/lib/files", {}, "writable-mount"],
    ["local/out:/srv/out", { template: "local/output.conf" }, "writable-mount"],
    ["${NOMAD_TASK_DIR}/out:/srv/out:rw", {}, "writable-mount"],
    ["local/data:/srv/app", { artifact: "local/" }, "writable-mount"],
    ["local:/data", { template: "local/app.conf" }, "writable-mount"],
    ["local/grafana:/var/lib/grafana", { artifact: "local/" }, "writable-mount"],
    ["local/data:/data:ro", {}, undefined],
    ["local:/etc/nginx/conf.d", { template: "local/site.conf" }, undefined],
    ["./new/site.conf:/etc/nginx/conf.d/site.conf", { template: "new/site.conf" }, undefined],
    ["local/app.yml:/data/app.yml", { template: "${NOMAD_TASK_DIR}/app.yml" }, undefined],
    ["local/dist:/usr/share/nginx/html", { artifact: "local/" }, undefined],
    ["secrets/tls:/etc/tls", {}, undefined],
    ["../alloc/logs:/var/log/app", {}, undefined],
    ["local/tmp:/tmp", {}, undefined],
  ] as [string, { template?: string; artifact?: string }, string?][])(
    "the volume %s beside %j gives %s, also as a mount block",
    (volume, { template, artifact }, doubt) => {
      const [source, target, option] = volume.split(":");
      const files = {
        Templates: template ? [{ DestPath: template }] : null,
        Artifacts: artifact ? [{ GetterSource: "https://example.com/site-1.4.tgz", RelativeDest: artifact }] : null,
      };
      const configs = [{ volumes: [volume] }, { mount: [{ type: "bind", source, target, readonly: option === "ro" }] }];
      expect(configs.map((Config) => doubtOfTask({ Config, ...files }))).toEqual([doubt, doubt]);
    },
  );

  test.each([
    ["https://example.com/latest/app.tar.gz", null, false],
    ["http://10.0.0.5:8081/app_linux_amd64.tar.bz2", null, false],
    ["https://github.com/shop/k8s/releases/latest/download/app-x86_64", null, false],
    ["https://git.example.com/api/v4/projects/12/jobs/artifacts/main/download?job=build", null, false],
    ["s3::https://s3-eu-west-1.amazonaws.com/shop/app-${attr.cpu.arch}.zip", null, false],
    ["https://s3.amazonaws.com/builds-1/app", null, false],
    ["git::https://example.com/app.git", null, false],
    ["git@example.com:shop/app.git", { ref: "main" }, false],
    ["https://example.com/app.zip", { checksum: "file:https://example.com/SHA256SUMS" }, false],
    ["https://example.com/latest/app.zip", { checksum: "sha256:0a1b" }, true],
    ["https://example.com/app.zip?checksum=md5:0a1b", null, true],
    ["git::https://example.com/app.git?ref=v2", null, true],
    ["git@example.com:shop/app.git", { ref: "3f9c2ab" }, true],
    ["https://example.com/stable/app-1.4.2.tgz", null, true],
    ["https://example.com/app-v2.zip", null, true],
    ["https://example.com/builds/4711/app.jar", null, true],
    ["https://example.com/main/3f9c2ab/app.jar", null, true],
    ["https://example.com/app-${NOMAD_META_version}.jar", null, true],
  ])("the artifact %s with the options %j is pinned: %s", (GetterSource, GetterOptions, isPinned) => {
    const doubt = doubtOfTask({ Artifacts: [{ GetterSource, GetterOptions }] });
    expect(doubt).toBe(isPinned ? undefined : "unpinned-artifact");
  });

  test("reads the commands of a template that is a script, but of no other", () => {
    expect(doubtOfTask(templated("#!/bin/sh\nset -e\n  exec etcd --name a\n"))).toBe("data-store");
    expect(doubtOfTask(templated("[cache]\nredis = localhost\n"))).toBeUndefined();
  });

  test.each([
    [{ Config: { image: "postgres:16" }, Lifecycle: { Hook: "prestart" } }, undefined],
    [{ Config: { image: "postgres:16" }, Lifecycle: { Hook: "prestart", Sidecar: true } }, "data-store"],
    [{ Config: { image: "envoyproxy/envoy" }, Kind: "connect-proxy:web" }, undefined],
    [{ Config: { image: "shop/web" }, Kind: "connect-native:web" }, "unpinned-image"],
  ])("the task %j gives %s", (task, doubt) => expect(doubtOfTask(task)).toBe(doubt));

  test("names the data before a reason that an edit would remove", () => {
    expect(doubtOf({ ...checked("tcp"), Tasks: [{ Config: { image: "redis" } }] })).toBe("data-store");
  });
});
