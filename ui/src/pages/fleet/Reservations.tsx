import { Link } from "wouter";
import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Field, listOf, type Form } from "../../components/Action";
import { Card } from "../../components/layout";
import { listOptions, Pager, useList } from "../../components/lists";
import { Load } from "../../components/Load";
import { Picker } from "../../components/Picker";
import { byName, Table } from "../../components/Table";
import { plural, time } from "../../format";
import { nodeUrl } from "../../routes";

const need = ["cluster-write"] as const;

/** maxNamed is the number of nodes up to which a reservation's row names them. */
const maxNamed = 4;

function create(form: Form) {
  const instant = (name: string) => (form(name) ? new Date(form(name)).toISOString() : undefined);
  const schedule = {
    begin: form("begin"),
    end: form("end"),
    time_zone: form("time_zone"),
    keep_running: Boolean(form("keep_running")),
  };
  const reservation = {
    name: form("name"),
    description: form("description"),
    namespaces: listOf(form("namespaces")),
    jobs: listOf(form("jobs")),
    node_ids: listOf(form("nodes")),
    start_time: instant("start_time"),
    end_time: instant("end_time"),
    schedule: Object.values(schedule).some(Boolean) ? schedule : undefined,
  };
  return api.POST("/v1/reservations", { body: { reservation, count: Number(form("count")), node_pool: form("pool") } });
}

export function Reservations() {
  const list = useQuery("get", "/v1/reservations", { params: { query: useList(["name"]) } }, listOptions);
  const actions = (
    <Action label="Create" tone="primary" title="Reserve nodes" need={need} run={create}>
      <Fields />
    </Action>
  );
  return (
    <Card title="Reservations" actions={actions}>
      <Load query={list}>
        {(page) => (
          <>
            <Table
              rows={page.reservations}
              id={byName}
              empty="No nodes are reserved."
              columns={{
                Name: byName,
                Description: (r) => r.description,
                For: (r) => [...r.namespaces, ...r.jobs].join(", "),
                Nodes: ({ node_ids: ids }) =>
                  ids.length > maxNamed ? plural(ids.length, "node") : ids.map((id) => <NodeLink key={id} id={id} />),
                Start: (r) => time(r.start_time),
                End: (r) => time(r.end_time) || "never",
                Recurs: ({ schedule: s }) => s && `${s.begin} to ${s.end} (${s.time_zone || "UTC"})`,
                Actions: (r) => <Delete reservation={r} />,
              }}
            />
            <Pager next={page.next_page_token} />
          </>
        )}
      </Load>
    </Card>
  );
}

function NodeLink({ id }: { id: string }) {
  const node = useQuery(
    "get",
    "/v1/nodes/{node_id}",
    { params: { path: { node_id: id } } },
    { meta: { polled: true } },
  );
  return (
    <div>
      <Link href={nodeUrl(id)}>{node.data?.name ?? id.slice(0, 8)}</Link>
    </div>
  );
}

function Delete({ reservation }: { reservation: Api<"Reservation"> }) {
  const { name, create_revision } = reservation;
  const remove = () => api.DELETE("/v1/reservations/{name}", { params: { path: { name } } });
  return (
    <Action
      label="Delete"
      tone="danger"
      title={`Delete reservation ${name}?`}
      need={need}
      subject={create_revision}
      run={remove}
    >
      <p>Its nodes accept all work again. Jobs that name the reservation cannot be placed.</p>
    </Action>
  );
}

const Choose = ({ label, ...input }: { label: string; name: string; kind: string; placeholder?: string }) => (
  <label>
    {label}
    <Picker {...input} namespace="*" autoComplete="off" />
  </label>
);

const Fields = () => (
  <>
    <Field label="Name" name="name" required />
    <Field label="Description" name="description" />
    <fieldset className="tiles">
      <legend>Reserve for</legend>
      <Choose label="Namespaces" name="namespaces" kind="namespace" placeholder="shop, lab" />
      <Choose label="Jobs" name="jobs" kind="*/job" placeholder="shop/web" />
    </fieldset>
    <fieldset className="tiles">
      <legend>Name the nodes, or let Berth choose the emptiest</legend>
      <Choose label="Nodes" name="nodes" kind="node" placeholder="n1, n2" />
      <Field label="Number of nodes" name="count" type="number" min={1} />
      <Choose label="From the pool" name="pool" kind="node_pool" placeholder="default" />
    </fieldset>
    <fieldset className="tiles">
      <legend>Period in your time zone. Default: from now, without an end</legend>
      <Field label="Start" name="start_time" type="datetime-local" />
      <Field label="End" name="end_time" type="datetime-local" />
    </fieldset>
    <details>
      <summary>Recurring periods</summary>
      <div className="stack">
        <div className="tiles">
          <Field label="Begin (cron)" name="begin" placeholder="0 8 * * 1-5" />
          <Field label="End (cron)" name="end" placeholder="0 18 * * 1-5" />
          <Field label="Time zone" name="time_zone" placeholder="UTC" />
        </div>
        <Field label="Let work run past the end of a period" name="keep_running" type="checkbox" />
      </div>
    </details>
  </>
);
