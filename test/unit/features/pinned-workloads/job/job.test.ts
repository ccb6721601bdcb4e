/**
 * Tests the steps from a spawn request to a Nomad job: image references, templates, the node constraint and the meta.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import { projectRoot } from "../../../../../src/runtime/project-root.js";
import {
  type JobMeta,
  encodeJobMeta,
  type PlacementMeta,
  reservedBandwidthKbit,
  decodeJobMeta,
} from "../../../../../src/agents/nomad/job-meta.js";
import {
  fillTemplate,
  type JsonObject,
  loadTemplates,
  type TemplateValues,
} from "../../../../../src/features/pinned-workloads/job/job-template.js";
import {
  jobIdOf,
  buildJob,
  shutdownTimeoutMs,
  buildMovedJob,
} from "../../../../../src/features/pinned-workloads/job/job.js";
import { DRIVERS, parseImageReference } from "../../../../../src/features/pinned-workloads/job/reference.js";
import { SettingsError } from "../../../../../src/runtime/settings/setting-values.js";
import { parseSpawnRequest } from "../../../../../src/features/pinned-workloads/spawn-order.js";
import { state, workload } from "../../../../harness/records.js";
import { tempDir } from "../../../../harness/temp-dir.js";
import { workloadSource } from "../../../../harness/workload-parts.js";

const NOMAD_NODE = "0a1b2c3d-0000-4000-8000-000000000001";
const PACKAGED = join(projectRoot(), "nomad/templates");
const order = parseSpawnRequest(
  {
    image_ref: "nginx",
    cores: 2,
    memory: 64,
    ports: { 8080: 80 },
    dynamic_ports: [90],
    env: ["A=b=c", "NOMAD_META_x=${node.unique.name}"],
  },
  () => "request",
);
const META: JobMeta = {
  source: workloadSource({
    requestId: "request",
    decisionId: "0123456789abcdef0123456789abcdef",
    generation: 2,
    cores: 2,
    ports: [{ host: 8080, workload: 80 }],
  }),
  orderHash: "abc",
  bandwidthMbit: 200,
  policy: Buffer.from("{}"),
  placed: { node: "node-1", atMs: 1_795_000_000_000, moves: 1, tried: ["node-2"], stopAfterMs: 30_000, killMs: 5_000 },
};
const STOP = { Disconnect: { StopOnClientAfter: 30e9, Replace: false } };
const jobWith = (imageRef: string, allowOverlap = false, template?: JsonObject) => {
  const reference = parseImageReference(imageRef);
  const packaged = loadTemplates(PACKAGED).get(reference.driver) as JsonObject;
  return buildJob({
    template: template ?? packaged,
    reference,
    order: { ...order, allowOverlap },
    meta: { ...META, source: { ...META.source, allowOverlap } },
    nomadNodeId: NOMAD_NODE,
    ...(allowOverlap ? {} : { stop: STOP }),
  });
};

describe("parseImageReference", () => {
  test.each([
    ["nginx:1.27", { driver: "docker", target: "nginx:1.27" }],
    ["registry:5000/a/b@sha256:0123", { driver: "docker", target: "registry:5000/a/b@sha256:0123" }],
    ["Registry.example:5000/team/my_app--x", { driver: "docker", target: "Registry.example:5000/team/my_app--x" }],
    ["podman://oci-archive:/images/web.tar", { driver: "podman", target: "oci-archive:/images/web.tar" }],
    ["podman://docker.io/library/nginx:1.27", { driver: "podman", target: "docker.io/library/nginx:1.27" }],
    ["exec:///usr/bin/env?arg=-a&arg=b%20c", { driver: "exec", target: "/usr/bin/env", args: ["-a", "b c"] }],
    ["raw_exec:///a%20b", { driver: "raw_exec", target: "/a b" }],
    [
      "java:///app.jar?jvm=-Xmx64m&artifact=https://host/app.jar",
      { driver: "java", target: "local/app.jar", jvmArgs: ["-Xmx64m"], artifacts: ["https://host/app.jar"] },
    ],
  ])("parses %s", (imageRef, expected) => {
    expect(parseImageReference(imageRef)).toEqual({ args: [], jvmArgs: [], artifacts: [], ...expected });
  });

  test.each([
    ["vbox://x", /unknown driver vbox:\/\//],
    ["exec://usr/bin/env", /absolute path/],
    ["exec:///../etc/shadow", /absolute path/],
    ["exec:///%2e%2e/etc", /absolute path/],
    ["exec:///a%00b", /absolute path/],
    ["exec:///a%zz", /not begin a valid escape/],
    ["exec:///a?shell=x", /parameter "shell"/],
    ["exec:///a?artifact=file:///etc/shadow", /http or https/],
    ["nginx;rm", /not a valid image name/],
    ["Nginx", /lower case/],
    ["nginx:", /not a valid image name/],
    ["nginx@latest", /not a valid image name/],
    ["docker://oci-archive:/images/web.tar", /not a valid image name/],
  ])("rejects %s", (imageRef, problem) => {
    expect(() => parseImageReference(imageRef)).toThrow(problem);
  });
});

describe("buildJob", () => {
  test("makes a batch program run once, whatever the template says", () => {
    const reference = parseImageReference("raw_exec:///bin/true");
    const job = buildJob({
      template: loadTemplates(PACKAGED).get("raw_exec") as JsonObject,
      reference,
      order: { ...order, batch: true },
      meta: { ...META, batch: true },
      nomadNodeId: NOMAD_NODE,
      stop: STOP,
    });
    expect(job).toMatchObject({
      Type: "batch",
      Meta: { ibrl_batch: "true" },
      TaskGroups: [{ RestartPolicy: { Attempts: 0 }, ReschedulePolicy: { Attempts: 0 }, ...STOP }],
    });
    expect(decodeJobMeta(new Map(Object.entries(job["Meta"] as Record<string, string>)))?.batch).toBe(true);
  });

  test("builds from each packaged template a job with one group, pinned to the node, with its ports and environment", () => {
    for (const driver of DRIVERS) {
      const job = jobWith(
        driver === "docker" || driver === "podman" ? `${driver}://nginx` : `${driver}:///opt/thing?arg=x`,
      );
      expect(job).toMatchObject({
        ID: jobIdOf("request"),
        Type: "service",
        Constraints: [{ LTarget: "${node.unique.id}", Operand: "=", RTarget: NOMAD_NODE }],
      });
      const [group] = job["TaskGroups"] as { Networks: object[]; Tasks: { Resources: { Networks: object[] } }[] }[];
      expect(group).toMatchObject({
        Name: "work",
        Count: 1,
        ReschedulePolicy: { Attempts: 0, Unlimited: false },
        ...STOP,
      });
      // Nomad's QEMU driver forwards only the ports of the task, not those of the group.
      expect(driver === "qemu" ? group?.Tasks[0]?.Resources.Networks : group?.Networks).toMatchObject([
        { ReservedPorts: [{ Label: "p80", Value: 8080 }], DynamicPorts: [{ Label: "p90" }] },
      ]);
      expect(group?.Tasks).toMatchObject([{ Driver: driver, Env: { A: "b=c", NOMAD_META_x: "${node.unique.name}" } }]);
      expect(JSON.stringify(job)).not.toContain("{{");
    }
  });

  test("names the group after the generation and sets no stop timeout if overlap is allowed", () => {
    const job = jobWith("raw_exec:///x", true);
    expect(job["TaskGroups"]).toMatchObject([{ Name: "work-2" }]);
    expect(JSON.stringify(job)).not.toContain("Disconnect");
  });
});

describe("buildMovedJob", () => {
  test("changes the node and the meta, and also the group's name if Nomad must not wait for the old allocation", () => {
    const registered = {
      ...jobWith("nginx"),
      Version: 3,
      Meta: { ...(jobWith("nginx")["Meta"] as object), owner: "me" },
    };
    const meta = {
      ...META,
      source: { ...META.source, generation: 3 },
      placed: { ...(META.placed as PlacementMeta), node: "node-9", moves: 2 },
    };
    const waiting = buildMovedJob(registered, meta, "other", false);
    expect(waiting).toEqual({
      ...registered,
      Meta: { owner: "me", ...encodeJobMeta(meta) },
      Constraints: [{ LTarget: "${node.unique.id}", Operand: "=", RTarget: "other" }],
    });
    expect(buildMovedJob(registered, meta, "other", true)).toMatchObject({
      TaskGroups: [{ Name: "work-3", Tasks: [{ Env: { A: "b=c" } }] }],
    });
  });
});

describe("shutdownTimeoutMs", () => {
  test("returns the template's longest kill timeout plus its shutdown delays, with Nomad's 5 s as the default", () => {
    for (const template of loadTemplates(PACKAGED).values()) expect(shutdownTimeoutMs(template)).toBe(2_000);
    expect(
      shutdownTimeoutMs({
        TaskGroups: [{ ShutdownDelay: 1e9, Tasks: [{ KillTimeout: 20e9 }, { ShutdownDelay: 17e9 }] }],
      }),
    ).toBe(23_000);
  });
});

describe("fillTemplate", () => {
  test("never lets a value from the request change the job's structure", () => {
    const values = { args: ["{{path}}", '"},{"'], path: "{{env}}" } as unknown as TemplateValues;
    expect(fillTemplate({ a: "{{args}}", b: ["{{path}}"], c: { d: "{{path}} " } }, values)).toEqual({
      a: ["{{path}}", '"},{"'],
      b: ["{{env}}"],
      c: { d: "{{path}} " },
    });
  });
});

describe("loadTemplates with an operator's directory", () => {
  let directory: string;
  beforeEach(() => (directory = tempDir("ibrl-templates-")));
  const put = (text: string) => writeFileSync(join(directory, "docker.json"), text);

  test("overrides only the drivers that have a file in the directory", () => {
    put(
      JSON.stringify({
        Type: "service",
        Meta: { owner: "me" },
        Constraints: [{ LTarget: "${node.class}", RTarget: "big", Operand: "=" }],
        TaskGroups: [
          { Name: "mine", Count: 1, Tasks: [{ Name: "t", Driver: "docker", Config: { image: "{{image}}" } }] },
        ],
      }),
    );
    const templates = loadTemplates(PACKAGED, directory);
    expect(templates.get("exec")).toEqual(loadTemplates(PACKAGED).get("exec"));
    expect(jobWith("nginx", false, templates.get("docker"))).toMatchObject({
      Meta: { owner: "me", ibrl_request_id: "request" },
      Constraints: [{ RTarget: "big" }, { RTarget: NOMAD_NODE }],
      TaskGroups: [{ Tasks: [{ Config: { image: "nginx" } }] }],
    });
  });

  test("reports an unused file, and rejects a directory that does not exist", () => {
    const unused: string[] = [];
    writeFileSync(join(directory, "docker.nomad.json"), "{}");
    writeFileSync(join(directory, "Docker.json"), "{}");
    expect(loadTemplates(PACKAGED, directory, (file) => unused.push(file))).toEqual(loadTemplates(PACKAGED));
    expect(unused.sort()).toEqual(["Docker.json", "docker.nomad.json"]);
    expect(() => loadTemplates(PACKAGED, join(directory, "none"))).toThrow(
      /^--job-templates: .*none: is not a readable directory/,
    );
    expect(() => loadTemplates(PACKAGED, join(directory, "Docker.json"))).toThrow(SettingsError);
  });

  test("keeps the templates of Nomad and of a driver", () => {
    const task = {
      Templates: [{ EmbeddedTmpl: '{{ range service "db" }}{{ .Address }}{{end}} {{timestamp}}' }],
      Config: { tag: "{{.Name}}" },
    };
    put(JSON.stringify({ TaskGroups: [{ Tasks: [task] }] }));
    expect(jobWith("nginx", false, loadTemplates(PACKAGED, directory).get("docker"))).toMatchObject({
      TaskGroups: [{ Tasks: [task] }],
    });
  });

  test.each([
    ["{", /docker\.json: line 1: the text ends too early/],
    ["[]", /one group/],
    ['{"TaskGroups": [{}, {}]}', /one group/],
    ['{"TaskGroups": [{"Name": "{{pth}}"}]}', /has "\{\{pth\}\}"; a placeholder must be/],
    ['{"TaskGroups": [{"Name": "x{{path}}"}]}', /a whole string/],
  ])("rejects the template %s", (text, problem) => {
    put(text);
    expect(() => loadTemplates(PACKAGED, directory)).toThrow(problem);
  });
});

describe("job meta", () => {
  test("survives a round trip through Nomad's meta and through a signed node record", () => {
    expect(decodeJobMeta(new Map(Object.entries(encodeJobMeta(META))))).toEqual(META);
    const placed = { ...workload(1), source: META.source };
    expect(decodeState(encodeState(state({ workloads: [placed, workload(2)] }))).workloads).toEqual([
      placed,
      workload(2),
    ]);
  });

  test.each([
    ["200", 200_000],
    ["0.5", 500],
    ["-1", 0],
    ["much", 0],
    ["", 0],
    ["1e9", 0],
  ])("promisedKbit reads the bandwidth %j as %d kbit/s", (text, kbit) => {
    expect(reservedBandwidthKbit(new Map([["ibrl_bandwidth_mbit", text]]))).toBe(kbit);
  });

  test("decodeJobMeta returns valid meta or undefined for arbitrary values, and never throws", async () => {
    const written = encodeJobMeta(META);
    const corrupted = fc.record({
      key: fc.constantFrom(...Object.keys(written)),
      value: fc.oneof(fc.string(), fc.json(), fc.integer().map(String)),
    });
    await fc.assert(
      fc.property(corrupted, ({ key, value }) => {
        const read = decodeJobMeta(new Map(Object.entries({ ...written, [key]: value })));
        if (read !== undefined)
          expect(() => encodeState(state({ workloads: [{ ...workload(1), source: read.source }] }))).not.toThrow();
      }),
      { numRuns: 500 },
    );
    expect(decodeJobMeta(new Map())).toBeUndefined();
  });

  test.each(["atMs", "moves", "tried", "stopAfterMs", "killMs"])(
    "decodeJobMeta drops a placement that lacks %s",
    (name) => {
      const { ibrl_placed: written = "", ...others } = encodeJobMeta(META);
      const corrupted = (value: unknown) => JSON.stringify({ ...(JSON.parse(written) as object), [name]: value });
      for (const value of [undefined, null]) {
        const read = decodeJobMeta(new Map(Object.entries({ ...others, ibrl_placed: corrupted(value) })));
        expect(read?.source).toEqual(META.source);
        expect(read?.placed).toBeUndefined();
      }
    },
  );
});
