/** Adds an autoscaler to a generated scenario: clients join, are drained or vanish, and return under their old names. */
import { pick, seededRandom, shuffled } from "../seeded-random.js";
import { between, type Fault, generateScenario, MINUTE_MS, type Scenario } from "./generate.js";

/** The leader also ranks by this policy, which no job uses. It leaves out spot machines. */
export const PRICE_POLICY = "cheap";
/** In dollars per GB. The prices are too close to matter for the jobs' own policy. */
export const PRICES = { usual: 0.01, dear: 0.011, refused: 0.012 };
const NEW_NAMES = 2;
const SIDECARS = ["measures", "measures", "never starts", "has few probes", "is lossy", "has a refused key"] as const;

export interface MachineSpec {
  node: number;
  /** How the previous machine of this name leaves. Absent for a new name. */
  departure?: { how: "drain" | "vanish"; atMs: number };
  joinsAtMs: number;
  /** What the sidecar does until the faults end. */
  sidecar: (typeof SIDECARS)[number];
  sidecarAfterMs: number;
  /** The value of ibrl_price. */
  price: number | undefined;
  isSpot: boolean;
  /** True if the install leaves the client out. */
  isExcluded: boolean;
}

export interface Turnover {
  isInstalled: boolean;
  /** The values of ibrl_price on the first machines. */
  prices: readonly (number | undefined)[];
  machines: readonly MachineSpec[];
}

export function generateTurnover(seed: number): Scenario {
  const base = generateScenario(seed);
  const random = seededRandom(seed + 2 ** 30);
  const drawPrice = () => (random() < 0.7 ? undefined : pick([PRICES.dear, PRICES.dear, PRICES.refused], random));
  const isInstalled = random() < 0.7;
  const nodes = base.nodes + NEW_NAMES;
  let atMs = 2 * MINUTE_MS;
  const machines = shuffled([...Array(nodes).keys()], random)
    .filter((node) => node >= base.nodes || random() < 0.8)
    .map((node): MachineSpec => {
      atMs += between(0, 3 * MINUTE_MS, random);
      return {
        node,
        ...(node < base.nodes && { departure: { how: pick(["drain", "vanish"] as const, random), atMs } }),
        joinsAtMs: atMs + between(2 * MINUTE_MS, 4 * MINUTE_MS, random),
        sidecar: pick(SIDECARS, random),
        sidecarAfterMs: between(20_000, 4 * MINUTE_MS, random),
        price: drawPrice(),
        isSpot: random() < 0.15,
        isExcluded: isInstalled && random() < 0.1,
      };
    });
  const handOvers = Array.from({ length: 2 }, (): Fault => {
    const killedAtMs = pick(machines, random).joinsAtMs + between(-20_000, 2 * MINUTE_MS, random);
    return { kind: "killed leader", atMs: killedAtMs, forMs: MINUTE_MS, seed };
  });
  return {
    ...base,
    nodes,
    // These two faults would outlive the machine that they hit.
    faults: [...base.faults.filter(({ kind }) => kind !== "drain" && kind !== "dead Nomad agent"), ...handOvers],
    quietAtMs: Math.max(base.quietAtMs, atMs + 17 * MINUTE_MS),
    turnover: { isInstalled, prices: Array.from({ length: base.nodes }, drawPrice), machines },
  };
}
