import { Link } from "wouter";
import { polled, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Badge, Card, Facts, Meter } from "../../components/layout";
import { Load, Warnings } from "../../components/Load";
import { byName, Table } from "../../components/Table";
import { count, mib, num, plural, seconds } from "../../format";
import { nodeUrl } from "../../routes";

/** roughly formats an estimate. */
function roughly(d: string): string {
  const minutes = Math.max(1, Math.floor(seconds(d) / 60));
  const hours = Math.floor(minutes / 60);
  if (hours >= 48) return `about ${plural(Math.floor(hours / 24), "day")}`;
  return `about ${hours >= 2 ? plural(hours, "hour") : plural(minutes, "minute")}`;
}

function redundancy({ copies, across_racks }: Api<"CephStatus">): string {
  if (copies < 2) return copies === 0 ? "No pool yet" : "1 copy: the loss of one disk loses data";
  return `${copies} copies ${across_racks ? "in different racks" : "on different hosts"}`;
}

export function Ceph() {
  const status = useQuery("get", "/v1/ceph", {}, polled(10_000));
  return (
    <Load query={status}>
      {(s) => (
        <>
          <Warnings warnings={[...s.problems, ...s.warnings]} />
          <Summary status={s} />
          {s.figures?.recovery && <Recovery recovery={s.figures.recovery} />}
          <Hosts hosts={s.hosts} />
          <Disks hosts={s.hosts} />
        </>
      )}
    </Load>
  );
}

function Summary({ status: s }: { status: Api<"CephStatus"> }) {
  return (
    <Card title="Cluster">
      {num(s.capacity_mib) > 0 && (
        <Meter used={s.used_mib} total={s.capacity_mib} label={`${mib(s.used_mib)} of ${mib(s.capacity_mib)} used`} />
      )}
      <Facts
        facts={{
          Health: <Badge status={s.health || "starting"} />,
          Data: redundancy(s),
          Available: s.figures && mib(s.figures.available_mib),
          "Full in": s.figures?.full_in && `${roughly(s.figures.full_in)} at the recent growth`,
          Upgrade: s.upgrade,
          "Metadata server": s.filesystem && (s.filesystem.active || "None is active"),
          Standby: s.filesystem && (s.filesystem.standbys.join(", ") || "None"),
          "S3 endpoint": s.s3_endpoint,
          ID: s.fsid,
        }}
      />
    </Card>
  );
}

function Recovery({ recovery: r }: { recovery: Api<"CephRecovery"> }) {
  return (
    <Card title="Recovery">
      {r.active ? (
        <Meter used={r.percent_done} total={100} label={`${r.percent_done}% done`} />
      ) : (
        <p>Waiting for a disk to copy to.</p>
      )}
      <Facts
        facts={{
          "Time left": r.time_left && roughly(r.time_left),
          "Missing copies": count(r.missing),
          "Copies to move": count(r.misplaced),
        }}
      />
    </Card>
  );
}

function Hosts({ hosts }: { hosts: Api<"CephHostStatus">[] }) {
  return (
    <Card title="Hosts">
      <Table
        rows={hosts}
        id={byName}
        empty="The cluster has no hosts yet."
        columns={{
          Host: (h) => (h.node_id ? <Link href={nodeUrl(h.node_id)}>{h.name}</Link> : h.name),
          Rack: (h) => h.rack,
          Address: (h) => h.address,
          Monitor: (h) => h.monitor && "yes",
          "S3 gateway": (h) =>
            h.gateway && (
              <>
                <Badge status={h.gateway.ready ? "ready" : "not ready"} /> {h.gateway.address}
              </>
            ),
          Version: (h) => h.version,
          Details: (h) =>
            [h.problem, h.removing && "being removed", h.noout && "its data stays in place (noout)"]
              .filter(Boolean)
              .join("; "),
        }}
      />
    </Card>
  );
}

function Disks({ hosts }: { hosts: Api<"CephHostStatus">[] }) {
  return (
    <Card title="Disks">
      <Table
        rows={hosts.flatMap((h) => h.disks.map((d) => ({ ...d, host: h.name })))}
        id={(d) => `${d.host}/${d.name}`}
        empty="The cluster has no disks yet."
        columns={{
          Host: (d) => d.host,
          Disk: (d) => d.name,
          OSD: (d) => d.osd,
          State: (d) => <Badge status={d.state} />,
          SMART: (d) => <Badge status={d.smart || "unknown"} />,
          Details: (d) =>
            [d.problem, d.smart_reason, d.removing && "being removed", d.undeclared && "not declared, and kept"]
              .filter(Boolean)
              .join("; "),
        }}
      />
    </Card>
  );
}
