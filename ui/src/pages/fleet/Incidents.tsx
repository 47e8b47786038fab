import { Link } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Badge, Card, Page } from "../../components/layout";
import { Filter, NoRows, Search } from "../../components/lists";
import { Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { count, duration, instant, seconds, time } from "../../format";
import { incidentUrl, kindUrl, nodeUrl, useParam } from "../../routes";
import { Lines } from "./Conditions";

type Incident = Api<"Incident">;

/** The API lists all incidents at once, which can be over 2000. */
const maxRows = 200;

const faultsOf = (incident: Incident) => incident.faults.map((f) => f.condition?.type).join(", ");

export const recoveryOf = ({ time_to_recover }: Incident) =>
  time_to_recover ? duration(`${Math.round(seconds(time_to_recover))}s`) : "";

export function Incidents() {
  const [state] = useParam("state");
  const [search] = useParam("q");
  const list = useQuery("get", "/v1/incidents");
  const matches = (i: Incident) =>
    (!state || state === i.state || (state === "active" && !i.end_time)) &&
    `${i.node_name} ${faultsOf(i)}`.toLowerCase().includes(search.trim().toLowerCase());
  const policies = (
    <Link className="button" href={kindUrl("remediation")}>
      Remediation policies
    </Link>
  );
  return (
    <Page title="Incidents" actions={policies}>
      <div className="row">
        <Search label="Search by node or fault" />
        <Filter
          param="state"
          options={["active", "open", "repairing", "stalled", "quarantined", "resolved", "closed"]}
        />
      </div>
      <Load query={list}>
        {({ incidents }) => (
          <div className="card stack">
            <IncidentTable incidents={incidents.filter(matches)} sortable />
          </div>
        )}
      </Load>
      <CrashGroups />
    </Page>
  );
}

/** IncidentTable shows active incidents first, so that the row limit hides none of them. */
function IncidentTable({ incidents, sortable }: { incidents: Incident[]; sortable?: boolean }) {
  const active = incidents.filter((i) => !i.end_time);
  const rows = [...active, ...incidents.filter((i) => i.end_time).slice(0, maxRows)];
  const sortBy = {
    Incident: (i: Incident) => i.id,
    Node: (i: Incident) => i.node_name,
    State: (i: Incident) => i.state,
    Detected: (i: Incident) => instant(i.detect_time),
    "Recovered in": (i: Incident) => seconds(i.time_to_recover),
  };
  return (
    <>
      <Table
        rows={rows}
        id={(i) => i.id}
        empty={<NoRows noun="incidents" />}
        columns={{
          Incident: (i) => <Link href={incidentUrl(i.id)}>#{i.id}</Link>,
          Node: (i) => <Link href={nodeUrl(i.node_id)}>{i.node_name}</Link>,
          State: (i) => <Badge status={i.state} />,
          Faults: faultsOf,
          Progress: (i) => i.reason || i.steps.map((s) => s.step?.action).join(", "),
          Detected: (i) => time(i.detect_time),
          "Recovered in": recoveryOf,
        }}
        sortBy={sortable ? sortBy : undefined}
      />
      {incidents.length > rows.length && (
        <small>{count(incidents.length - rows.length)} older incidents are not shown.</small>
      )}
    </>
  );
}

/** NodeIncidents selects by name, so that it includes the incidents before a reinstallation. */
export function NodeIncidents({ name }: { name: string }) {
  const incidents = useQuery("get", "/v1/incidents", { params: { query: { node: name } } }).data?.incidents ?? [];
  return (
    incidents.length > 0 && (
      <Card title="Incidents">
        <IncidentTable incidents={incidents} />
      </Card>
    )
  );
}

function CrashGroups() {
  const groups = useQuery("get", "/v1/crashes").data?.groups ?? [];
  return (
    groups.length > 0 && (
      <Card title="Kernel crashes">
        <Table
          rows={groups}
          id={(g) => g.signature}
          empty=""
          columns={{
            Signature: (g) => <code>{g.signature}</code>,
            Cause: (g) => (
              <details>
                <summary>{g.latest?.title}</summary>
                <Lines lines={g.latest?.summary ?? []} />
              </details>
            ),
            Crashes: (g) => g.count,
            Nodes: (g) => g.nodes.slice(0, 10).join(", ") + (g.nodes.length > 10 ? ", …" : ""),
            Kernels: (g) => g.kernels.join(", "),
            Latest: (g) => time(g.latest?.time),
          }}
        />
      </Card>
    )
  );
}
