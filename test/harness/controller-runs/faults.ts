/**
 * Begins and ends the faults of a scenario, and the actions of its users. This file chooses the victims. The models
 * ask ActiveFaults what applies to them.
 */
import { pick, type Random, seededRandom, shuffled } from "../seeded-random.js";
import type { Victim } from "./active-faults.js";
import type { Controller } from "./controller.js";
import { between, type Fault, MAX_COUNT, MINUTE_MS } from "./generate.js";
import type { ModelGroup } from "./model-nomad.js";
import type { World } from "./world.js";

const DATABASE_FAILOVER_MS = 31_000;
const TROUBLE_AFTER_MARKS = [
  "killed leader",
  "paused leader",
  "operator's pause",
  "failing checks",
  "deployment",
] as const;

interface Effect {
  victims?: readonly Victim[];
  /** The timeline names the victims with this text. */
  text?: string;
  undo?: () => void;
}

export function beginFault(fault: Fault, world: World, controllers: readonly Controller[]): void {
  const { faults, time, timeline } = world;
  const { victims = [], text, undo } = apply(fault, world, controllers);
  const title = text === undefined ? fault.kind : `${fault.kind}: ${text}`;
  const end = faults.begin(fault.kind, victims);
  timeline.add("FAULT", fault.forMs === undefined ? `${title}, for good` : title);
  if (fault.forMs === undefined) return;
  time.after(fault.forMs, () => {
    timeline.add("FAULT ENDS", title);
    end();
    undo?.();
  });
}

function apply(
  { kind, seed, node: victim, atMs, forMs = 0 }: Fault,
  world: World,
  controllers: readonly Controller[],
): Effect {
  const { nomad } = world;
  const random = seededRandom(seed);
  const group = pick(nomad.groups, random);
  const drawn = pick(nomad.clients, random);
  const client = (kind === "drain" && nomad.clients[victim ?? -1]) || drawn;
  const leader = controllers.find(({ node }) => node === world.leader) ?? pick(controllers, random);
  const deploy = () => nomad.deploy(group.spec.job, group);
  switch (kind) {
    case "failing checks":
      return someAllocations(
        nomad.groups.filter(({ spec }) => spec.checks !== "none"),
        world,
        random,
      );
    case "broken proxies":
      return someAllocations(
        nomad.groups.filter(({ spec }) => spec.hasProxy),
        world,
        random,
      );
    case "ordered restarts":
    case "crashing tasks":
      return someAllocations(nomad.groups, world, random);
    case "nothing starts on a node":
      return onNode(random() < 0.5 ? world.database : client.index);
    case "nothing starts far away":
      return { victims: [...nomad.clients.keys()].filter((node) => !world.zoneAround(world.database).includes(node)) };
    case "lossy node":
      return onNode(victim ?? client.index);
    case "slow node":
      world.remeasure();
      return { undo: () => world.remeasure(), ...onNode(client.index) };
    case "dead node":
      return cutPower([victim ?? client.index], world, controllers, random);
    case "dead zone":
      return cutPower(
        world.zoneAround(victim ?? (random() < 0.5 ? world.database : client.index)),
        world,
        controllers,
        random,
      );
    case "dead Nomad agent":
      return onNode(random() < 0.8 ? leader.node : client.index);
    case "paused leader": {
      const pause = () => leader.process?.pauseUntil(atMs + forMs);
      if (random() < 0.3) pause();
      else leader.onLedgerWrite = () => random() < 0.5 && pause();
      return { undo: () => (leader.onLedgerWrite = undefined), ...onNode(leader.node) };
    }
    case "killed leader":
      leader.process?.kill();
      return { undo: () => leader.start(), ...onNode(leader.node) };
    case "leader killed in a move":
      world.afterStop = () => {
        world.afterStop = undefined;
        const mover = controllers.find(({ node }) => node === world.leader);
        world.timeline.add("FAULT", "the leader is killed before it has recorded its stop");
        mover?.process?.kill();
        world.time.after(MINUTE_MS, () => mover?.start());
      };
      // The controller must be back by the end of the fault.
      world.time.after(forMs - MINUTE_MS, () => (world.afterStop = undefined));
      return {};
    case "trouble after marks":
      world.marks.afterMark = () => {
        const afterMs = between(0, 19_000, random);
        const trouble = {
          kind: pick(TROUBLE_AFTER_MARKS, random),
          forMs: MINUTE_MS,
          seed: Math.floor(2 ** 32 * random()),
        };
        const begin = () => beginFault({ atMs: world.timeline.nowMs, ...trouble }, world, controllers);
        if (random() < 0.6) world.time.after(afterMs, begin);
      };
      // Trouble outlasts the mark that starts it, and must be over when the fault ends, so the last minutes start none.
      world.time.after(forMs - 2 * MINUTE_MS, () => (world.marks.afterMark = undefined));
      return {};
    case "job left out of the selection":
    case "job excepted from the selection": {
      // An install changes the selection by replacing the controllers.
      const restart = () => {
        for (const controller of controllers.filter(({ process }) => process?.signal.aborted === false)) {
          controller.process?.kill();
          controller.start();
        }
      };
      world.time.after(0, restart);
      return { victims: [group.spec.job], text: group.spec.job.id, undo: restart };
    }
    case "warnings near the database":
      return { victims: world.zoneAround(world.database) };
    case "operator's pause":
      world.pauseMoves(forMs);
      return {};
    case "deployment":
      deploy();
      return { text: group.spec.name };
    case "paused deployment": {
      const deployment = deploy();
      deployment.status = "paused";
      return { text: group.spec.name, undo: () => (deployment.status = "running") };
    }
    case "broken deployment":
      deploy();
      group.brokenVersions.add(group.version);
      return { text: group.spec.name, undo: deploy };
    case "scaling": {
      // With `distinct_hosts`, the group must still fit beside a dead client.
      const maxCount = group.spec.hasDistinctHosts ? Math.min(nomad.clients.length - 1, MAX_COUNT) : MAX_COUNT;
      nomad.scale(group, 1 + Math.floor(maxCount * random()));
      return { text: `${group.spec.name} to ${group.count}` };
    }
    case "drain":
      nomad.changeClient(client, { isDraining: true, isEligible: false, lastDrainAtMs: atMs });
      return {
        undo: () => nomad.changeClient(client, { isDraining: false, isEligible: true }),
        ...onNode(client.index),
      };
    default:
      return {};
  }
}

/** Nomad's leader often dies too, and the database usually has a replica elsewhere. */
function cutPower(nodes: readonly number[], world: World, controllers: readonly Controller[], random: Random): Effect {
  const hit = controllers.filter(({ node }) => nodes.includes(node));
  for (const { process } of hit) process?.kill();
  for (const node of nodes) world.loseNode(node);
  if (random() < 0.6) world.nomad.holdElection();
  const survivors = [...world.nomad.clients.keys()].filter((node) => !nodes.includes(node));
  if (nodes.includes(world.database) && random() < 0.8)
    world.time.after(DATABASE_FAILOVER_MS, () => world.failOver(pick(survivors, random)));
  const undo = () => {
    for (const node of nodes) world.changeNode(node, { lacksSidecar: false }, {});
    for (const controller of hit) controller.start();
  };
  return { victims: nodes, text: nodes.map((node) => `node-${node + 1}`).join(", "), undo };
}

function onNode(node: number): Effect {
  return { victims: [node], text: `node-${node + 1}` };
}

function someAllocations(groups: readonly ModelGroup[], { nomad }: World, random: Random): Effect {
  const victims = groups.flatMap((group) => shuffled(nomad.live(group), random).slice(0, pick([0, 1, 1, 2], random)));
  return { victims, text: victims.map(({ label }) => label).join(", ") || "none" };
}
