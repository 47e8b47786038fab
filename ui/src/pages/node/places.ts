import type { Api } from "../../api/types";

/** PlacedNode has `asleep` only if the user can see the status of nodes. */
export type PlacedNode = Api<"TopologyNode"> & { asleep?: boolean };

/** levels are the levels of the network with their titles, from the largest domain to the smallest. */
const levels = [
  ["zone", "Zone"],
  ["spine", "Spine"],
  ["switch", "Switch"],
  ["nvlink", "NVLink domain"],
] as const;

/** Domain is a subtree of the network. One without children is drawn with its nodes. */
export type Domain = { title: string; nodes: PlacedNode[]; children: Domain[] };

/** placeTree groups nodes by their places. It skips a level at which no node of a subtree has a name. */
export function placeTree(nodes: PlacedNode[], below: readonly (typeof levels)[number][] = levels): Domain[] {
  const [first, ...rest] = below;
  if (!first) return [];
  const [level, title] = first;
  if (!nodes.some((n) => n.place?.[level])) return placeTree(nodes, rest);
  const groups = new Map<string, PlacedNode[]>();
  for (const n of nodes) {
    const name = n.place?.[level] ?? "";
    const members = groups.get(name);
    if (members) members.push(n);
    else groups.set(name, [n]);
  }
  return [...groups].map(([name, members]) => ({
    title: `${title} ${name || "unknown"}`,
    nodes: members,
    children: placeTree(members, rest),
  }));
}

/**
 * totalsOf counts the GPUs and jobs of nodes. The GPUs of an unavailable node are not free, and those of a
 * sleeping node are not counted.
 */
export function totalsOf(nodes: PlacedNode[]) {
  return {
    gpus: nodes.reduce((total, n) => total + (n.asleep ? 0 : n.gpus), 0),
    free: nodes.reduce((total, n) => total + (n.available ? n.free_gpus : 0), 0),
    asleep: nodes.filter((n) => n.asleep).length,
    jobs: new Set(nodes.flatMap((n) => n.jobs)).size,
  };
}
