import { createContext, useContext, useLayoutEffect, useRef, useState } from "react";
import type { Api } from "../../api/types";
import { mib, num, percent, plural, sum } from "../../format";
import {
  fabricsOf,
  socketsOf,
  type Board,
  type CellModel,
  type Fabric,
  type Holder,
  type Pool,
  type Share,
  type Unit,
} from "./model";
import "./topology.css";

interface View {
  /** selected is the ID of the highlighted allocation, or empty. */
  selected: string;
  select: (id: string) => void;
  stats: Api<"DeviceStats">[];
}

const ViewContext = createContext<View>({ selected: "", select: () => undefined, stats: [] });

const holderName = (share: Share) => share.holder?.name ?? "another namespace";

/** Topology draws a node's sockets, NUMA cells, cores and devices, coloured by allocation. */
export function Topology({
  usage,
  holders,
  ...view
}: View & { usage: Api<"NodeUsage">; holders: Map<string, Holder> }) {
  const devices = usage.node?.hardware?.devices ?? [];
  const grants = usage.allocs.find((a) => a.id === view.selected)?.assignment?.tasks.flatMap((t) => t.devices);
  return (
    <ViewContext value={view}>
      <div className="scroll">
        <div className={view.selected ? "topology selecting" : "topology"}>
          <div className="sockets">
            {socketsOf(usage, holders).map(([socket, cells]) => (
              <section key={socket} className="socket" style={{ flexGrow: socket < 0 ? 0 : cells.length }}>
                <h3>{socket < 0 ? "Location unknown" : `Socket ${socket}`}</h3>
                <div className="cells">
                  {cells.map((cell) => (
                    <Cell key={cell.id} cell={cell} />
                  ))}
                </div>
              </section>
            ))}
          </div>
          <Links
            fabrics={fabricsOf(devices)}
            granted={grants?.map((g) => g.id) ?? []}
            color={holders.get(view.selected)?.color}
          />
        </div>
      </div>
    </ViewContext>
  );
}

/** Grant is the part of a resource that one allocation holds. A click selects the allocation. */
function Grant({ share, fraction, label }: { share: Share; fraction: number; label: string }) {
  const { selected, select } = useContext(ViewContext);
  const { holder } = share;
  return (
    <span
      className={`grant ${holder ? "" : "hidden"} ${holder?.id === selected ? "selected" : ""}`}
      style={{ width: `${fraction * 100}%`, backgroundColor: holder?.color }}
      title={`${label}: ${holderName(share)}`}
      onClick={() => holder && select(holder.id === selected ? "" : holder.id)}
    />
  );
}

function Cell({ cell }: { cell: CellModel }) {
  const threads = cell.cores.flat();
  const pinned = threads.filter((t) => t.share).length;
  return (
    <section className="cell" aria-label={cell.id < 0 ? "Devices without a NUMA cell" : `NUMA cell ${cell.id}`}>
      {cell.id >= 0 && (
        <h4>
          NUMA cell {cell.id}
          <small>
            {plural(cell.cores.length, "core")}, {pinned} of {threads.length} threads pinned
          </small>
        </h4>
      )}
      <div className="cores">
        {cell.cores.map((core, i) => (
          <div key={i} className="core">
            {core.map(({ cpu, reserved, share }) => (
              <div
                key={cpu}
                className={reserved ? "slot reserved" : "slot"}
                title={`CPU ${cpu}: ${reserved ? "reserved" : "shared pool"}`}
              >
                {share && <Grant share={share} fraction={1} label={`CPU ${cpu}`} />}
                <b>{cpu}</b>
              </div>
            ))}
          </div>
        ))}
      </div>
      {cell.pools.map((pool) => (
        <PoolBar key={pool.name} pool={pool} />
      ))}
      <div className="devices">
        <div className="nics">
          {cell.nics.map((nic) => (
            <Device key={nic.name} board={nic} />
          ))}
        </div>
        <div className="boards">
          {cell.boards.map((board) => (
            <Device key={board.name} board={board} />
          ))}
        </div>
      </div>
    </section>
  );
}

function PoolBar({ pool: { name, total, shares, format } }: { pool: Pool }) {
  return (
    <div className="pool">
      <small>{name}</small>
      <div className="slot">
        {shares.map((share, i) => (
          <Grant key={i} share={share} fraction={share.amount / total} label={`${name} ${format(share.amount)}`} />
        ))}
      </div>
      <small>
        {format(sum(shares, (s) => s.amount))} / {format(total)}
      </small>
    </div>
  );
}

function Device({ board }: { board: Board }) {
  const stats = useContext(ViewContext).stats.find((s) => s.id === board.name);
  const failed = board.units.find((u) => !u.device.healthy)?.device;
  return (
    <div className={failed ? "device unhealthy" : "device"} data-device={board.name}>
      <strong title={board.name}>{board.name}</strong>
      <small title={board.detail}>{board.detail.replace(/^NVIDIA /, "")}</small>
      <div className="units">
        {board.units.map((unit, i) => (
          <UnitSlot key={unit.device.id} unit={unit} index={i} />
        ))}
      </div>
      {board.root && <small title="PCIe root complex">{board.root}</small>}
      {stats?.utilization_percent !== undefined && (
        <small>
          {stats.utilization_percent}% busy, {mib(stats.memory_used_mib)}
        </small>
      )}
      {failed && (
        <small className="reason" title={failed.health_reason}>
          {failed.health_reason || "unhealthy"}
        </small>
      )}
    </div>
  );
}

function UnitSlot({ unit: { device, shares }, index }: { unit: Unit; index: number }) {
  const size = num(device.memory_mib) > 0 ? mib(device.memory_mib) : device.kind;
  const label = device.kind === "vf" ? `VF ${index}` : (device.attributes.profile ?? size);
  return (
    <div
      className={`slot ${device.kind === "vf" || device.kind === "mig" ? "part" : "whole"}`}
      title={`${device.id}: ${device.healthy ? "free" : "unhealthy"}`}
    >
      {shares.map((share, i) => (
        <Grant
          key={i}
          share={share}
          fraction={share.amount / 1000}
          label={share.amount < 1000 ? `${percent(share.amount / 1000)} of ${device.id}` : device.id}
        />
      ))}
      <b>{label}</b>
    </div>
  );
}

const laneHeight = 22;

/** Links draws each fabric as a bus below its devices. Buses that overlap get separate lanes. */
function Links({ fabrics, granted, color }: { fabrics: Fabric[]; granted: string[]; color?: string }) {
  const svg = useRef<SVGSVGElement>(null);
  const [centres, setCentres] = useState<Record<string, number>>({});
  const layout = fabrics.map((f) => f.ids.join()).join(" ");
  useLayoutEffect(() => {
    const drawing = svg.current!.parentElement!;
    const observer = new ResizeObserver(() => {
      const origin = drawing.getBoundingClientRect().left;
      const devices = [...drawing.querySelectorAll<HTMLElement>("[data-device]")];
      const centre = ({ left, width }: DOMRect) => left + width / 2 - origin;
      setCentres(Object.fromEntries(devices.map((d) => [d.dataset.device!, centre(d.getBoundingClientRect())])));
    });
    observer.observe(drawing);
    return () => observer.disconnect();
  }, [layout]);

  const laneEnds: number[] = [];
  const buses = fabrics
    .map((fabric) => ({ ...fabric, xs: fabric.ids.map((id) => centres[id] ?? 0).sort((a, b) => a - b) }))
    .sort((a, b) => a.xs[0]! - b.xs[0]!)
    .map((bus) => {
      const free = laneEnds.findIndex((end) => end < bus.xs[0]!);
      const lane = free < 0 ? laneEnds.length : free;
      laneEnds[lane] = bus.xs.at(-1)!;
      return { ...bus, y: (lane + 1) * laneHeight };
    });
  const path = (xs: number[], y: number) =>
    `M${Math.min(...xs)} ${y}H${Math.max(...xs)}${xs.map((x) => `M${x} ${y}V-17`).join("")}`;
  return (
    <svg
      ref={svg}
      className="links"
      height={buses.length > 0 ? laneEnds.length * laneHeight + 20 : 0}
      aria-label="Device links"
    >
      {buses.map(({ ids, xs, y, label }) => {
        const held = ids.filter((id) => granted.includes(id)).map((id) => centres[id] ?? 0);
        return (
          <g key={ids.join()}>
            <title>{`${label}: ${ids.join(", ")}`}</title>
            <path d={path(xs, y)} />
            {held.length > 1 && <path className="selected" d={path(held, y)} style={{ stroke: color }} />}
            <text x={(xs[0]! + xs.at(-1)!) / 2} y={y + 15}>
              {label}
            </text>
          </g>
        );
      })}
    </svg>
  );
}
