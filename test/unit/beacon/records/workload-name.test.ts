/** Tests a workload's display name, and its way from the Nomad job's metadata into the signed state. */
import { encodeJobMeta, decodeJobMeta } from "../../../../src/agents/nomad/job-meta.js";
import type { Workload } from "../../../../src/beacon/records/record.js";
import { workloadField as table } from "../../../../src/beacon/records/codecs/workload-codec.js";
import { workloadName } from "../../../../src/beacon/records/workload-name.js";
import { workloadSource } from "../../../harness/workload-parts.js";

const SOURCE = workloadSource({ imageRef: "nginx:1.27" });

describe("workloadName", () => {
  test.each([
    [{ name: "web" }, "web"],
    [{}, "nginx:1.27"],
    [{ imageRef: "podman://docker.io/library/nginx:1.27" }, "nginx:1.27"],
    [{ imageRef: "exec:///usr/bin/python3?arg=-m&arg=http.server&artifact=https://host/x" }, "python3"],
    [{ imageRef: "raw_exec:///bin/sh?arg=-c&arg=echo%20one%3F%0Aecho%20two" }, "sh"],
    [{ imageRef: `exec:///${"y".repeat(100)}` }, `${"y".repeat(59)}…`],
  ])("shows a workload with %j as %j", (of, name) => {
    expect(workloadName({ job: "ibrl-1", source: { ...SOURCE, ...of } })).toBe(name);
  });

  test("uses the job ID if no sidecar placed the job", () => {
    expect(workloadName({ job: "billing" })).toBe("billing");
  });
});

describe("decodeJobMeta", () => {
  test("carries the name from the job's metadata into the signed record, and none if there is none", () => {
    for (const source of [{ ...SOURCE, name: "web" }, SOURCE]) {
      const meta = decodeJobMeta(new Map(Object.entries(encodeJobMeta({ source, orderHash: "h" }))));
      expect(meta?.source).toEqual(source);
      const workload: Workload = {
        id: "a",
        job: "ibrl-1",
        namespace: "default",
        taskGroup: "work",
        status: "running",
        createdAtMs: 1,
        source,
      };
      expect(table.read(table.write(workload))).toEqual(workload);
    }
  });

  test("leaves out an invalid name in the job's metadata", () => {
    const meta = { ...encodeJobMeta({ source: SOURCE, orderHash: "h" }), ibrl_name: "\u001b[2J" };
    expect(decodeJobMeta(new Map(Object.entries(meta)))?.source).toEqual(SOURCE);
  });
});
