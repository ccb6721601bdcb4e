import { type JsonObject, loadTemplates } from "../../../../../src/features/pinned-workloads/job/job-template.js";
import { packagedDirectory } from "../../../../../src/features/placement/packaged-files.js";
import { templateRefusal, templateWarning } from "../../../../../src/features/pinned-workloads/job/template-limits.js";

const refusal = (job: JsonObject) =>
  templateRefusal({ TaskGroups: [{}], ...job }, "shop", { allowOverlap: false, batch: false });

describe("templateRefusal", () => {
  test.each<[JsonObject, RegExp]>([
    [{ Namespace: "billing" }, /"billing".*only in "shop"/],
    [{ Periodic: { Spec: "@daily" } }, /periodic.*policy render/],
    [{ ParameterizedJob: {} }, /parameterized/],
    [{ Type: "system" }, /system job/],
    [{ TaskGroups: [{ Count: 0 }] }, /count 0/],
  ])("refuses %j", (job, expected) => {
    expect(refusal(job)).toMatch(expected);
  });

  test.each(["shop", "default", null])("accepts the namespace %s", (Namespace) => {
    expect(refusal({ Namespace, Periodic: null })).toBeUndefined();
  });
});

describe("templateWarning", () => {
  test.each<[JsonObject, RegExp]>([
    [{ TaskGroups: [{ Count: 4 }] }, /all 4 allocations run there.*hypercore policy render/],
    [{ Spreads: [{}], TaskGroups: [{}] }, /its spread has no effect/],
    [{ TaskGroups: [{ Tasks: [{ Affinities: [{}] }] }] }, /its affinity has no effect/],
  ])("warns of %j", (template, expected) => {
    expect(templateWarning(template)).toMatch(expected);
  });

  test("has no warning for the packaged templates", () => {
    for (const template of loadTemplates(packagedDirectory("templates")).values())
      expect(templateWarning(template)).toBeUndefined();
  });
});
