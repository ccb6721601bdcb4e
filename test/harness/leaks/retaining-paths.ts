/**
 * Compares two of V8's heap snapshots by retaining path. It counts objects, because a slow leak has far fewer bytes than
 * the code that V8 compiles in the same time.
 */

interface Snapshot {
  snapshot: { meta: { node_fields: string[]; node_types: [string[]]; edge_types: [string[]] } };
  nodes: number[];
  edges: number[];
  strings: string[];
}

/** The end of the shortest retaining path, as in `ProbeEngine.windows > ProbeWindow.samples`, by object ID. */
export type RetainingPaths = Map<number, string>;

/** An edge is its type, its name and the offset of its target. */
const EDGE_FIELDS = 3;
/** The keys of a container can be data, and would split one leak into many paths. */
const CONTAINER = /^(Object|Array|Map|Set|Buffer|Uint8Array|ArrayBuffer)$|^\{/;
const COMPILER_TYPES = new Set(["code", "object shape"]);

/** Returns the path of each strongly reachable object, except for what only compiled code holds. */
export function retainingPaths(json: string): RetainingPaths {
  const { snapshot, nodes, edges, strings } = JSON.parse(json) as Snapshot;
  const { node_fields: fields, node_types: nodeTypes, edge_types: edgeTypes } = snapshot.meta;
  const field = (node: number, name: string) => nodes[node * fields.length + fields.indexOf(name)]!;
  const firstEdges = [0];
  for (let node = 0; node < nodes.length / fields.length; node++)
    firstEdges.push(firstEdges[node]! + EDGE_FIELDS * field(node, "edge_count"));

  const paths: RetainingPaths = new Map();
  // The loop also visits the entries that it adds, which makes it a breadth-first search.
  const reached = new Map([[0, { step: "(root)", path: "(root)" }]]);
  for (const [node, via] of reached) {
    const type = nodeTypes[0][field(node, "type")]!;
    if (COMPILER_TYPES.has(type)) continue;
    if (type !== "hidden") paths.set(field(node, "id"), via.path);
    const name = strings[field(node, "name")]!;
    const hasNamedFields = type === "object" && !CONTAINER.test(name);
    for (let edge = firstEdges[node]!; edge < firstEdges[node + 1]!; edge += EDGE_FIELDS) {
      const edgeType = edgeTypes[0][edges[edge]!];
      const child = edges[edge + 2]! / fields.length;
      if (edgeType === "weak" || reached.has(child)) continue;
      if (hasNamedFields && (edgeType === "property" || edgeType === "context")) {
        const step = `${edgeType === "context" ? "(closure)" : name}.${strings[edges[edge + 1]!]}`;
        // A private field needs no context, and the shortest way to its owner changes from moment to moment.
        reached.set(child, { step, path: step.includes(".#") ? step : `${via.step} > ${step}` });
      } else reached.set(child, via);
    }
  }
  return paths;
}

/**
 * Returns each path's new objects minus its freed ones, the largest gain first. An object of both snapshots does not
 * count, even if its shortest path has changed.
 */
export function gainsByPath(before: RetainingPaths, after: RetainingPaths): { path: string; objects: number }[] {
  const gains = new Map<string, number>();
  for (const [id, path] of after) if (!before.has(id)) gains.set(path, (gains.get(path) ?? 0) + 1);
  for (const [id, path] of before) if (!after.has(id)) gains.set(path, (gains.get(path) ?? 0) - 1);
  return [...gains].map(([path, objects]) => ({ path, objects })).sort((a, b) => b.objects - a.objects);
}
