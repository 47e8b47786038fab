import { Link } from "wouter";
import { polled, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Badge, Card, Facts, Meter, Page, Tabs } from "../../components/layout";
import { ObjectHistory } from "../../history/ObjectHistory";
import { Terminal } from "../../components/lazy";
import { Empty, Load, Problem, Warnings } from "../../components/Load";
import { Reconnect } from "../../components/Reconnect";
import { byIndex, Table } from "../../components/Table";
import { bytes, count, num, time } from "../../format";
import { machineUrl, nodeUrl } from "../../routes";
import { MachineActions } from "./actions";
import { BmcCheck } from "./BmcCheck";
import { MachineStatus, Owner } from "./Machines";

export function Machine({ name, tab }: { name: string; tab?: string }) {
  const query = useQuery("get", "/v1/machines/{machine}", { params: { path: { machine: name } } });
  return (
    <Load query={query}>
      {(m) => (
        <Page title={m.name} status={<MachineStatus machine={m} />} actions={<MachineActions machine={m} />}>
          <Facts
            facts={{
              Power: m.power,
              BMC: m.spec?.bmc,
              Zone: m.spec?.zone,
              Conductor: m.conductor?.node_name ?? "none",
              Class: m.class,
              Owner: m.owner && <Owner owner={m.owner} />,
              Image: m.installation?.image.split("@")[0],
              Maintenance: m.maintenance,
            }}
          />
          <Tabs base={machineUrl(name)} names={["Status", "Serial", "Sensors", "BMC", "History"]} current={tab} />
          {tab === "serial" ? (
            <Serial id={m.id} />
          ) : tab === "sensors" ? (
            <Sensors id={m.id} />
          ) : tab === "history" ? (
            <ObjectHistory kind="machine" name={name} />
          ) : tab === "bmc" ? (
            <BmcCheck machine={m} />
          ) : (
            <Status machine={m} />
          )}
        </Page>
      )}
    </Load>
  );
}

function Serial({ id }: { id: string }) {
  if (!useCan()("admin")) return <Empty>The serial console requires the admin capability.</Empty>;
  return (
    <Reconnect>{(onClose) => <Terminal path={`/v1/machines/${id}/console`} start={{}} onClose={onClose} />}</Reconnect>
  );
}

function Status({ machine: m }: { machine: Api<"Machine"> }) {
  const operation = m.operation ?? m.last_operation;
  return (
    <>
      {m.quarantine?.problem && (
        <div className="notice bad">
          <strong>Quarantined at stage “{m.quarantine.stage}”</strong>
          <Problem problem={m.quarantine.problem} />
        </div>
      )}
      {operation ? (
        <Operation operation={operation} current={Boolean(m.operation)} />
      ) : (
        <Empty>No operation has run yet.</Empty>
      )}
      {m.inventory && <Inventory id={m.id} inventory={m.inventory} />}
    </>
  );
}

function Operation({
  operation: { kind, reason, progress },
  current,
}: {
  operation: Api<"MachineOperation">;
  current: boolean;
}) {
  const seconds = (s: Api<"MachineStage">) =>
    `${count(Math.round((Date.parse(s.finish_time) - Date.parse(s.start_time)) / 100) / 10)} s`;
  return (
    <Card title={`${current ? "Operation" : "Last operation"}: ${kind.replace("_", " ")}`}>
      <Facts
        facts={{
          Reason: reason,
          Attempt: progress && `${progress.attempt} of ${progress.max_attempts}`,
          "Previous error": progress?.last_error?.reason,
        }}
      />
      {current && progress && num(progress.total_bytes) > 0 && (
        <Meter
          used={progress.done_bytes}
          total={progress.total_bytes}
          label={`${progress.step}: ${bytes(progress.done_bytes)} of ${bytes(progress.total_bytes)}`}
        />
      )}
      <Table
        rows={progress?.stages ?? []}
        id={byIndex}
        empty={
          current ? "Waiting for a conductor: an agent of this zone with the driver metal." : "No stages were recorded."
        }
        columns={{
          Stage: (s) => s.name,
          Started: (s) => time(s.start_time),
          Duration: (s) => (s.finish_time ? seconds(s) : "unfinished"),
          Evidence: (s) => s.evidence,
        }}
      />
    </Card>
  );
}

function Inventory({ id, inventory }: { id: string; inventory: Api<"MachineInventory"> }) {
  return (
    <Card title="Hardware" actions={<Link href={nodeUrl(id)}>Topology</Link>}>
      <Facts
        facts={{
          Model: `${inventory.vendor} ${inventory.product}`.trim(),
          Serial: inventory.serial,
          Architecture: inventory.arch,
          Firmware: inventory.firmware,
        }}
      />
      <Table
        rows={inventory.disks}
        id={byIndex}
        empty="No disks were found."
        columns={{
          Disk: (d) => d.name,
          Type: (d) => d.type,
          Size: (d) => bytes(d.size_bytes),
          Model: (d) => d.model,
          "Serial or WWN": (d) => d.serial || d.wwn,
        }}
      />
      <Table
        rows={inventory.nics}
        id={byIndex}
        empty="No interfaces were found."
        columns={{
          Interface: (n) => n.name,
          MAC: (n) => <code>{n.mac}</code>,
          Link: (n) => (n.link ? "up" : "down"),
          "Switch port": (n) => n.neighbor && `${n.neighbor.system_name} ${n.neighbor.port_id}`,
        }}
      />
    </Card>
  );
}

function Sensors({ id }: { id: string }) {
  const query = useQuery(
    "get",
    "/v1/machines/{machine}/sensors",
    { params: { path: { machine: id } } },
    polled(30_000),
  );
  return (
    <Card title="Sensors">
      <Load query={query}>
        {({ sensors, warnings }) => (
          <>
            <Warnings warnings={warnings} />
            <Table
              rows={sensors}
              id={byIndex}
              empty="The BMC reports no sensors."
              columns={{
                Sensor: (s) => s.name,
                Reading: (s) => s.value !== undefined && `${count(s.value)} ${s.unit}`,
                Status: (s) => <Badge status={s.status} />,
              }}
            />
          </>
        )}
      </Load>
    </Card>
  );
}
