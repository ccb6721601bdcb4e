/** Tests the commands of a job's owner, who cannot reach the cluster. test/integration/ranks.test.ts has a cluster. */
import { runCli } from "../harness/built-cli.js";

const render = (...flags: string[]) => runCli(["policy", "render", "near-pg", "--grpc-addr=127.0.0.1:1", ...flags]);

describe("policy render without a cluster", () => {
  test("asks for a flag, because it cannot tell whether the policy has a target", async () => {
    const stderr = expect.stringMatching(/add\s+--spread.*add\s+--no-spread/s);
    expect(await render()).toEqual({ code: 2, stdout: "", stderr });
  });

  test.each([
    ["near-db", true],
    ["cost-optimized", false],
  ])("knows whether the shipped policy %s has a target", async (name, spreads) => {
    const { code, stdout } = await runCli(["policy", "render", name, "--grpc-addr=127.0.0.1:1"]);
    expect([code, stdout.includes("ibrl.side"), stdout.includes("in one zone")]).toEqual([0, spreads, false]);
  });

  test("prints the gathering blocks for --no-spread, and warns that the name is unchecked", async () => {
    const { code, stdout, stderr } = await render("--no-spread");
    expect([code, stdout.match(/^\w+/gm)]).toEqual([0, ["affinity", "affinity", "spread"]]);
    expect(stdout).toMatch(/^# .*will run in one zone.*\n# .*--spread/m);
    expect(stderr).toContain("The policy name near-pg was not checked");
  });

  test("prints the spread as JSON, and for a template", async () => {
    expect(JSON.parse((await render("--spread", "--templatefile", "--json")).stdout)).toMatchObject({
      hcl: expect.stringContaining('spread {\n  attribute = "$${meta.unique.ibrl.side.near-pg}"'),
      affinities: [{ LTarget: "${meta.unique.ibrl.rank.near-pg}", Operand: "!=", RTarget: "6", Weight: 100 }],
      spreads: [
        {
          Attribute: "${meta.unique.ibrl.side.near-pg}",
          Weight: 100,
          SpreadTarget: [
            { Value: "near", Percent: 32 },
            { Value: "far", Percent: 22 },
          ],
        },
        { Attribute: "${meta.unique.ibrl.rank.near-pg}", Weight: 1 },
      ],
      warnings: expect.arrayContaining([expect.stringContaining("was not checked")]),
    });
  });

  test("omits the spread over the sides for a single allocation, and says so", async () => {
    const { stdout, stderr } = await render("--spread", "--count=1");
    expect(stdout).not.toContain("ibrl.side");
    expect(stderr).toContain("--spread was ignored, because a single allocation cannot be spread");
  });

  test("prints no constraint for an unchecked name", async () => {
    expect(await render("--hard")).toMatchObject({ code: 1, stdout: "" });
  });
});

test("cluster explain names all that it needs in its first error", async () => {
  const { stdout } = await runCli(["cluster", "explain", "api", "--grpc-addr=127.0.0.1:1", "--json"]);
  const message = expect.stringMatching(/CONSUL_HTTP_ADDR and NOMAD_ADDR.*--role reader.*node:read.*read-job/s);
  expect(JSON.parse(stdout)).toMatchObject({ error: { code: "unreachable", exitCode: 1, message } });
});
