// The API's fleet totals include the nodes that are asleep, which take no work until their pool wakes them.
import type { Api } from "../../api/types";
import { num, resources, sum, type Totals } from "../../format";

type Node = Api<"NodeSummary">;

function subtract(totals: Totals | undefined, nodes: Node[]) {
  const rest = (key: keyof Totals) => Math.max(0, num(totals?.[key]) - sum(nodes, (n) => n.capacity?.[key]));
  return Object.fromEntries(resources.map(({ key }) => [key, String(rest(key))])) as Totals;
}

/** awakeFleet returns a fleet without the capacity of the nodes that are asleep, and counts them in each range. */
export function awakeFleet(fleet: Api<"FleetUsage">, nodes: Node[]) {
  const asleep = nodes.filter((n) => n.status === "asleep");
  const members = fleet.ranges.map((): Node[] => []);
  for (const n of asleep) {
    // Ranges are sorted by name and then by ID, because names need not be unique.
    const i = fleet.ranges.findLastIndex((r) => (r.first_name === n.name ? r.first_id <= n.id : r.first_name < n.name));
    members[i]?.push(n);
  }
  const ranges = fleet.ranges.map((r, i) => ({
    ...r,
    capacity: subtract(r.capacity, members[i]!),
    asleep: members[i]!.length,
  }));
  return { ...fleet, capacity: subtract(fleet.capacity, asleep), asleep, ranges };
}

export type AwakeFleet = ReturnType<typeof awakeFleet>;
