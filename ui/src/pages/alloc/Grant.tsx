import type { Api } from "../../api/types";
import { bytes, hostPort, mib, milli, num, percent } from "../../format";

function describe(task: Api<"TaskGrant">): string {
  const cells = task.cells.map((cell) => {
    const parts = [
      cell.cpus && `CPUs ${cell.cpus}`,
      cell.cpu_milli > 0 && `${milli(cell.cpu_milli)} shared CPU`,
      num(cell.memory_mib) > 0 && mib(cell.memory_mib),
      ...cell.hugepages.map((pages) => `${pages.count} × ${bytes(num(pages.size_kib) * 1024)} pages`),
    ];
    return `cell ${cell.cell}: ${parts.filter(Boolean).join(", ")}`;
  });
  const devices = task.devices.map((d) =>
    d.share_milli < 1000 ? `${percent(d.share_milli / 1000)} of ${d.id}` : d.id,
  );
  return [...cells, devices.join(", ")].filter(Boolean).join(" · ");
}

/** describePort prefers the node's current address to the one at placement, unless the port is bound to one. */
function describePort(p: Api<"PortGrant">, nodeAddress?: string): string {
  const range = (first: number) => (p.count > 1 ? `${first}-${first + p.count - 1}` : first);
  const address = p.host_address === p.address ? p.address : nodeAddress || p.address;
  return `${hostPort(address, range(p.port))}${p.to !== p.port ? ` → ${range(p.to)}` : ""}${p.protocol && ` (${p.protocol})`}`;
}

/** Grant lists the exact resources of an allocation. */
export function Grant({ assignment, nodeAddress }: { assignment?: Api<"Assignment">; nodeAddress?: string }) {
  const { tasks = [], ports = [], volumes = [], whole_node, best_effort, stopped } = assignment ?? {};
  return (
    <div>
      {stopped && <p>No CPU, memory or devices while the VM is stopped</p>}
      {whole_node && <p>The whole node</p>}
      {best_effort && (
        <p>
          Best effort: {milli(best_effort.cpu_milli)} CPU, {mib(best_effort.memory_mib)}
        </p>
      )}
      {!stopped &&
        tasks.map((task) => (
          <p key={task.task}>
            {tasks.length > 1 && <b>{task.task} </b>}
            {describe(task)}
          </p>
        ))}
      {ports.map((p) => (
        <p key={p.name}>
          port {p.name}: {describePort(p, nodeAddress)}
        </p>
      ))}
      {volumes.map((v) => (
        <p key={v.name}>
          volume {v.name} ({v.access})
        </p>
      ))}
    </div>
  );
}
