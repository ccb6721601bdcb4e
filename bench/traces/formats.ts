/**
 * Reads other people's measurements from checkouts of their repositories. Most of them state no licence, so the data
 * stays outside this project.
 */
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { groupBy } from "../../src/base/group-by.js";
import { seededRandom } from "../../test/harness/seeded-random.js";

/** Each sample is a round-trip time in milliseconds, or undefined for a lost probe. */
export interface Recording {
  samples: (number | undefined)[];
  /** A person marked a change of the round-trip time at each of these indices. */
  changes?: number[];
}

export interface Trace {
  name: string;
  /** The trace is read from a folder with the name of this GitHub repository, without its owner. */
  repository: string;
  commit: string;
  read: (folder: string) => Recording[];
}

const linesOf = (path: string): string[] => readFileSync(path, "latin1").trim().split(/\r?\n/);
const filesIn = (folder: string, pattern: RegExp): string[] =>
  readdirSync(folder)
    .filter((name) => pattern.test(name))
    .sort()
    .map((name) => join(folder, name));

/** Reads the output of `ping` on macOS. A late reply replaces the timeout that was printed for it. */
function readPingLogs(folder: string, pattern: RegExp): Recording[] {
  return filesIn(join(folder, "data"), pattern)
    .flatMap((path) => readFileSync(path, "latin1").split("PING STARTED"))
    .map((text) => {
      const bySequence = new Map<number, number | undefined>();
      for (const [, sequence, ms] of text.matchAll(/icmp_seq[= ](\d+)(?: ttl=\d+ time=([\d.]+))?/g))
        bySequence.set(Number(sequence), ms === undefined ? undefined : Number(ms));
      return { samples: [...bySequence].sort(([a], [b]) => a - b).map(([, ms]) => ms) };
    });
}

function readWindowsPing(path: string): Recording[] {
  const lines = linesOf(path).filter((line) => /Reply from|timed out/.test(line));
  return [{ samples: lines.map((line) => Number(/time[=<](\d+)ms/.exec(line)?.[1]) || undefined) }];
}

const CLOUD_RUNS = [
  "aws-normal_c5.18xlarge_cluster/2022_03_26_10_07_26",
  "aws_c5n.metal_spread/2022_03_18_09_54_27",
  "gcp/2022_07_02_13_32_13",
  "azure_F72s_v2_short/2022_03_28_17_31_51",
  "oracle/2022_07_08_21_16_56",
];

/** The files have half a round trip of MPI ping-pong in microseconds. */
function readCloudRun(folder: string, run: string): Recording {
  const member = `${run.split("/")[1]}/ng_netnoise_mpi_lat.out`;
  const text = execFileSync("tar", ["-xOf", join(folder, `${run}.tar.xz`), member], { maxBuffer: 2 ** 28 }).toString();
  return { samples: [...text.matchAll(/^\d+\s+([\d.]+)/gm)].map(([, us]) => Number(us) / 500) };
}

function readLabelledSeries(path: string): Recording {
  const rows = linesOf(path)
    .slice(1)
    .map((line) => line.split(";").map((cell) => Number(cell.replace(",", "."))));
  return {
    samples: rows.map(([, ms = 0]) => (ms > 0 ? ms : undefined)),
    changes: rows.flatMap(([, , isChange], i) => (isChange === 1 ? [i] : [])),
  };
}

/** Each row has a time, two VMs, and the minimum, mean and maximum of ten TCP handshakes. Each pair is a recording. */
function readHandshakes(path: string): Recording[] {
  const rows = linesOf(path).map((line) => line.split(", "));
  const pairs = groupBy(
    rows.filter(([, from, to]) => from !== to),
    ([, from, to]) => `${from} ${to}`,
  );
  return pairs.map((own) => ({ samples: own.map((row) => Number(row[4])) }));
}

/** The file has ten rows a second. They are read as two rates, two one-way delays in ms, and two loss ratios. */
function readStarlink(path: string): Recording[] {
  const rows = linesOf(path).map((line) => line.split(",").map(Number));
  const random = seededRandom(1);
  const sampleOf = ([, , upMs = 0, downMs = 0, upLoss = 0, downLoss = 0]: number[]): number | undefined =>
    random() < upLoss || random() < downLoss ? undefined : upMs + downMs;
  return [{ samples: rows.filter((_, i) => i % 10 === 0).map(sampleOf) }];
}

const campus = { repository: "nikiljos-bot/ping-logs-lpu", commit: "5e983f5a" };
const home = { repository: "leorehm/ping-analysis", commit: "36e68947" };

export const TRACES: readonly Trace[] = [
  { name: "campus", ...campus, read: (folder) => readPingLogs(folder, /^umsf-/) },
  { name: "campus-internet", ...campus, read: (folder) => readPingLogs(folder, /^google-/) },
  { name: "home-wired", ...home, read: (folder) => readWindowsPing(join(folder, "example/ping-eth0.txt")) },
  { name: "home-wifi", ...home, read: (folder) => readWindowsPing(join(folder, "example/ping-wlan0.txt")) },
  {
    name: "cloud",
    repository: "DanieleDeSensi/cloud_noise_data",
    commit: "8ecb8213",
    read: (folder) => CLOUD_RUNS.map((run) => readCloudRun(folder, run)),
  },
  {
    name: "azure",
    repository: "consensus-oracle/azure-measurements",
    commit: "63039d63",
    read: (folder) => readHandshakes(join(folder, "results/latency-results.csv")),
  },
  {
    name: "starlink",
    repository: "Peter-LiDP/Starlink-Emulator",
    commit: "39055a4e",
    read: (folder) => readStarlink(join(folder, "lagos.csv")),
  },
  {
    name: "ripe-atlas",
    repository: "WenqinSHAO/rtt",
    commit: "d090227f",
    read: (folder) => filesIn(join(folder, "dataset/real_trace_labelled"), /\.csv$/).map(readLabelledSeries),
  },
  {
    name: "jitterbug",
    repository: "estcarisimo/jitterbug",
    commit: "64472728",
    read: (folder) => {
      const lines = linesOf(join(folder, "examples/network_analysis/data/raw.csv")).slice(1);
      return [{ samples: lines.map((line) => Number(line.split(",")[1])) }];
    },
  },
];
