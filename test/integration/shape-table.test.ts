/**
 * Runs the short form of test/long/shape-table.test.ts: some of its shapes, and a wait of 10 s before a move.
 * It uses Nomad 1.11.3. With HYPERCORE_TEST_PINNED_NOMAD=1, which the long suite `other-installs` sets, it uses 1.6.3.
 */
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { quiet } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { ShapeLab } from "../harness/shape-table/shape-lab.js";
import { shapesNamed } from "../harness/shape-table/shapes.js";

const TIMEOUT_MS = 1_200_000;
const isPinned = process.env["HYPERCORE_TEST_PINNED_NOMAD"] === "1";
const SHAPES = shapesNamed(
  "broken-readiness",
  "broken-poststart",
  "broken-readiness-nomad",
  "twin-checks-nomad",
  "standby",
  "deploying",
  "careless",
  "undelayed-proxied",
  "listed",
  "before-listed",
  "replicated",
  "half-placed",
  // Nomad 1.6 has no `disconnect` block.
  ...(isPinned ? [] : ["exclusive"]),
);
let lab: ShapeLab;

afterAll(() => lab?.end(), TIMEOUT_MS);

testUnless(whyNoLab ?? (isPinned ? null : whyNoNewerNomad) ?? missing("/usr/bin/python3", "jq", "curl"))(
  "after a failover, each job follows without a failed request, or stays with its reason",
  async () => {
    const nomad = await (isPinned ? findBinary("nomad", { env: process.env, progress: quiet }) : newerNomad());
    lab = new ShapeLab(nomad, false, SHAPES);
    await lab.prepare("--url $URL --set nomad-follow-after=10s");
    const explained = await lab.run("hypercore cluster explain default/standby");
    expect(explained).toContain("would stay behind after a failover");
    expect(explained).not.toContain("Running allocations are moved to better-ranked nodes");
    await lab.expectWarnings();
    expect(await lab.run("hypercore cluster explain listed")).toMatch(/not moved.* restart the job before-listed,/);
    await lab.failOver();
    for (const shape of SHAPES) await lab.expectOutcome(shape);
    const { lastFailure, lastOptionalFailure } = await lab.ledger();
    expect(lastFailure ?? lastOptionalFailure).toBeUndefined();
    await lab.rejectCanary("deploying");
  },
  TIMEOUT_MS,
);
