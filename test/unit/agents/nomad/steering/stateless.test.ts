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
    ["shop/web:with-redis", undefined],
    ["nginx", "unpinned-image"],
    ["nginx:latest", "unpinned-image"],
    ["registry:5000/web", "unpinned-image"],
    ["${meta.registry}/web:latest", "unpinned-image"],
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
    [{ command: 7, args: { a: 1 }, image: ["redis"] }, undefined],
  ])("the configuration %j gives %s", (Config, doubt) => expect(doubtOfTask({ Config })).toBe(doubt));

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
