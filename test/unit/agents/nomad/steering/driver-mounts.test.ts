import { writableMountsOf } from "../../../../../src/agents/nomad/steering/driver-mounts.js";

describe("writableMountsOf", () => {
  test.each<[Record<string, unknown>, string[]]>([
    [{ volumes: ["/srv/db:/data", "/srv/a:/a:rw,z", "/srv/b:/b:z,ro"] }, ["/srv/db", "/srv/a"]],
    [{ volumes: ["local/app.conf:/etc/app.conf", "../alloc/data:/d", "cache:/c", "${NOMAD_TASK_DIR}/x:/x"] }, []],
    [{ volumes: ["local/../../../kept:/d", "${meta.disk}/db:/d"] }, ["local/../../../kept", "${meta.disk}/db"]],
    [{ volumes: ["/var/run/docker.sock:/s", "/etc/localtime:/etc/localtime", "/runner:/r"] }, ["/runner"]],
    [{ volumes: ["pgdata:/data"], volume_driver: "local" }, ["pgdata"]],
    [{ mount: [{ source: "pgdata" }, { type: "bind", source: "secrets" }, { type: "tmpfs" }] }, ["pgdata"]],
    [
      {
        mounts: [
          { type: "bind", source: "/a", readonly: true },
          { type: "bind", source: "/b" },
        ],
      },
      ["/b"],
    ],
    [{ mounts: [{ type: "bind", source: "/a", options: ["rbind", "ro"] }] }, []],
    [{ volumes: [7, { toString: 1 }], mount: [null, "text", { source: 1, options: { toString: 1 } }] }, []],
  ])("finds in %j: %j", (config, sources) => {
    expect(writableMountsOf(config)).toEqual(sources);
  });
});
