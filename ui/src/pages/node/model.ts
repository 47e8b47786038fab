// Turns a node's hardware and grants into the parts of its drawing.
import type { Api } from "../../api/types";
import { allocName, bytes, mib, milli, num, sum } from "../../format";

/** Holder is an allocation on the node. */
export interface Holder {
  id: string;
  name: string;
  color: string;
}

/** Share is an amount of a resource. Without a holder, it belongs to a namespace that the user cannot read. */
export interface Share {
  holder?: Holder;
  amount: number;
}

export interface Pool {
  name: string;
  total: number;
  shares: Share[];
  format: (amount: number) => string;
}

export interface Thread {
  cpu: number;
  reserved: boolean;
  share?: Share;
}

export interface Unit {
  device: Api<"Device">;
  shares: Share[];
}

/** Board is a physical device: a GPU with its MIG instances, a NIC with its VFs, or a single unit. */
export interface Board {
  name: string;
  detail: string;
  root: string;
  units: Unit[];
}

export interface CellModel {
  id: number;
  socket: number;
  cores: Thread[][];
  pools: Pool[];
  nics: Board[];
  boards: Board[];
}

/** cpuList expands the kernel's list format, such as "2-5,34". */
export function cpuList(list: string): number[] {
  return list
    .split(",")
    .filter(Boolean)
    .flatMap((range) => {
      const [first = 0, last = first] = range.split("-").map(Number);
      return Array.from({ length: last - first + 1 }, (_, i) => first + i);
    });
}

function groupBy<T, K>(items: T[], key: (item: T) => K): Map<K, T[]> {
  const groups = new Map<K, T[]>();
  for (const item of items) groups.set(key(item), [...(groups.get(key(item)) ?? []), item]);
  return groups;
}

/** holdersOf colours the allocations, oldest first, so that a new one does not recolour the others. */
export function holdersOf(allocs: Api<"Alloc">[]): Map<string, Holder> {
  const sorted = allocs.toSorted((a, b) => num(a.create_revision) - num(b.create_revision) || a.id.localeCompare(b.id));
  const color = (i: number) => `oklch(${i % 2 ? 0.72 : 0.64} 0.15 ${(250 + i * 137.5) % 360})`;
  return new Map(sorted.map((a, i) => [a.id, { id: a.id, name: allocName(a), color: color(i) }]));
}

/** withHidden adds a share for the part of `used` that the visible allocations do not explain. */
function withHidden(shares: Share[], used: number): Share[] {
  const hidden = used - sum(shares, (s) => s.amount);
  return [...shares, { amount: hidden }].filter((s) => s.amount > 0);
}

function cellOf(usage: Api<"NodeUsage">, holders: Map<string, Holder>, cell: Api<"Cell">): CellModel {
  const grants = usage.allocs.flatMap((alloc) =>
    (alloc.assignment?.tasks ?? []).flatMap((task) =>
      task.cells.filter((g) => g.cell === cell.id).map((grant) => ({ grant, holder: holders.get(alloc.id) })),
    ),
  );
  // The server reports no free capacity for a node that one allocation has to itself.
  const free = usage.cells.find((c) => c.cell === cell.id);
  const [reserved, unpinned] = [new Set(cpuList(cell.reserved_cpus)), new Set(cpuList(free?.cpus ?? ""))];
  const pinned = new Map(
    grants.flatMap(({ grant, holder }) => cpuList(grant.cpus).map((cpu) => [cpu, holder] as const)),
  );
  const cores = cell.cores.map((core) =>
    cpuList(core).map((cpu): Thread => {
      const taken = pinned.has(cpu) || (free && !reserved.has(cpu) && !unpinned.has(cpu));
      return { cpu, reserved: reserved.has(cpu), share: taken ? { holder: pinned.get(cpu), amount: 1 } : undefined };
    }),
  );
  const pool = (
    name: string,
    total: number,
    left: number,
    format: Pool["format"],
    amount: (g: Api<"CellGrant">) => number,
  ): Pool => {
    const shares = grants.map(({ grant, holder }) => ({ holder, amount: amount(grant) }));
    return { name, total, format, shares: withHidden(shares, free ? total - left : 0) };
  };
  const pages = (list: Api<"Hugepages">[] = [], size: string) => num(list.find((p) => p.size_kib === size)?.count);
  const shared = 1000 * cores.flat().filter((t) => !t.reserved && !t.share).length;
  const pools = [
    pool("Shared CPU", shared, num(free?.cpu_milli), milli, (g) => g.cpu_milli),
    pool("Memory", num(cell.memory_mib) - num(cell.reserved_memory_mib), num(free?.memory_mib), mib, (g) =>
      num(g.memory_mib),
    ),
    ...cell.hugepages.map(({ size_kib, count }) =>
      pool(`${bytes(num(size_kib) * 1024)} pages`, num(count), pages(free?.hugepages, size_kib), String, (g) =>
        pages(g.hugepages, size_kib),
      ),
    ),
  ];
  return {
    id: cell.id,
    socket: cell.socket,
    cores,
    pools: pools.filter((p) => p.total > 0),
    ...boardsOf(usage, holders, cell.id),
  };
}

function unitOf(usage: Api<"NodeUsage">, holders: Map<string, Holder>, device: Api<"Device">): Unit {
  const shares = usage.allocs.flatMap((alloc) =>
    (alloc.assignment?.tasks ?? [])
      .flatMap((task) => task.devices.filter((g) => g.id === device.id))
      .map((g) => ({ holder: holders.get(alloc.id), amount: g.share_milli })),
  );
  const known = device.healthy && usage.cells.length > 0;
  const free = num(usage.devices.find((d) => d.id === device.id)?.share_milli);
  return { device, shares: withHidden(shares, known ? 1000 - free : 0) };
}

/** boardsOf returns the devices of a cell. Cell -1 has those whose location is unknown. */
function boardsOf(usage: Api<"NodeUsage">, holders: Map<string, Holder>, cell: number) {
  const { cells = [], devices = [], nics = [] } = usage.node?.hardware ?? {};
  const locate = (id: number) => (cells.length === 1 ? cells[0]!.id : cells.some((c) => c.id === id) ? id : -1);
  const parent = (d: Api<"Device">) => d.attributes.pf ?? d.attributes.parent ?? d.id;
  const boards = [
    ...groupBy(
      devices.filter((d) => locate(d.cell) === cell),
      parent,
    ),
  ].map(([name, members]): Board => {
    const { model, attributes, pci_root } = members[0]!;
    return {
      name,
      detail: attributes.network ?? model,
      root: pci_root,
      units: members.map((d) => unitOf(usage, holders, d)),
    };
  });
  const isNic = (b: Board) => b.units[0]?.device.kind === "vf";
  const plain = nics
    .filter(
      (n) => n.pci_address && locate(n.cell) === cell && !boards.some((b) => [n.name, n.pci_address].includes(b.name)),
    )
    .map((n): Board => ({
      name: n.name,
      detail: n.speed_mbit ? `${n.speed_mbit / 1000} Gbit/s` : n.driver,
      root: "",
      units: [],
    }));
  return { nics: [...boards.filter(isNic), ...plain], boards: boards.filter((b) => !isNic(b)) };
}

/** socketsOf returns the NUMA cells by socket. Socket -1 holds the devices without a known cell. */
export function socketsOf(usage: Api<"NodeUsage">, holders: Map<string, Holder>): [number, CellModel[]][] {
  const cells = (usage.node?.hardware?.cells ?? []).map((cell) => cellOf(usage, holders, cell));
  const rest = boardsOf(usage, holders, -1);
  if (rest.nics.length + rest.boards.length > 0) cells.push({ id: -1, socket: -1, cores: [], pools: [], ...rest });
  return [...groupBy(cells, (c) => c.socket)];
}

/** Fabric is a set of devices in which each has a direct link to every other. */
export interface Fabric {
  ids: string[];
  label: string;
}

/** fabricsOf returns fully connected groups as one fabric, and all other links as pairs. */
export function fabricsOf(devices: Api<"Device">[]): Fabric[] {
  const known = new Set(devices.map((d) => d.id));
  const links = (d: Api<"Device">) => d.links.filter((l) => known.has(l.peer));
  const label = ({ type, lanes }: Api<"DeviceLink">) =>
    `${type === "nvlink" ? "NVLink" : type}${lanes ? ` ×${lanes}` : ""}`;
  const neighbourhood = (d: Api<"Device">) => [d.id, ...links(d).map((l) => l.peer)].sort().join(" ");
  return [
    ...groupBy(
      devices.filter((d) => links(d).length > 0),
      neighbourhood,
    ).values(),
  ].flatMap((group) => {
    const first = links(group[0]!);
    if (group.length > 2 && group.length === first.length + 1) {
      return [{ ids: group.map((d) => d.id), label: `${label(first[0]!)}, all to all` }];
    }
    return group.flatMap((d) =>
      links(d)
        .filter((l) => d.id < l.peer)
        .map((l) => ({ ids: [d.id, l.peer], label: label(l) })),
    );
  });
}
