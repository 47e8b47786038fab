import { Link } from "wouter";
import { api, polled, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Badge, Card, Facts, Page } from "../../components/layout";
import { Search } from "../../components/lists";
import { Advice, Empty, Load, Warnings } from "../../components/Load";
import { NodeLink } from "../../components/NodeLink";
import { byIndex, Table } from "../../components/Table";
import { count, time } from "../../format";
import { kindUrl, resourceUrl, useParam } from "../../routes";
import { Holder } from "../fleet/Conditions";
import { energyFacts, watts } from "./energy";

/** Wake powers on a host that its pool has put to sleep, or keeps one on that the pool is draining. */
export function Wake({ id, state, borrowed }: { id: string; state: string; borrowed: boolean }) {
  const draining = state === "draining";
  return (
    <Action
      label={draining ? "Keep on" : "Wake"}
      need={["node-write"]}
      obstacle={borrowed && !draining ? "The machine is being returned" : state === "waking" && "The host is waking"}
      run={() => api.POST("/v1/nodes/{node_id}/wake", { params: { path: { node_id: id } }, body: {} })}
    />
  );
}

const phases = {
  draining: "Its work is moving to other hosts, because its pool does not need it.",
  stopping: "It is shutting down, because its pool does not need it.",
  off: "It is powered off until its pool needs it.",
  waking: "It is being powered on.",
  failed: "It did not wake.",
};

/** PowerNotice explains the hold of a pool that powers off or returns a host. */
export const PowerNotice = ({ owner, power }: { owner: string; power: Api<"HostPower"> }) => (
  <div className={`notice ${power.phase === "failed" ? "bad" : ""}`}>
    <p>
      {phases[power.phase]} {power.reason && `Reason: ${power.reason}.`}
    </p>
    <small>
      Since {time(power.since)}, by <Holder owner={owner} />.
    </small>
  </div>
);

/** Power lists the pools that power off or borrow hosts. */
export function Power() {
  const query = useQuery("get", "/v1/pool-power", {}, polled(5000));
  return (
    <Page title="Power" actions={<Search label="Host or state" />}>
      <Load query={query}>
        {({ pools }) =>
          pools.length > 0 ? (
            pools.map((pool) => <Pool key={pool.pool} pool={pool} />)
          ) : (
            <Empty>
              No pool powers off or borrows hosts. Add a power or borrow block to a{" "}
              <Link href={kindUrl("node_pool")}>node pool</Link>.
            </Empty>
          )
        }
      </Load>
    </Page>
  );
}

const wakeable = ["draining", "stopping", "asleep", "failed"];

function Pool({ pool: { pool, hosts, energy, events, paused } }: { pool: Api<"PoolPower"> }) {
  const search = useParam("q")[0].trim().toLowerCase();
  const tally = (state: string) => `${count(hosts.filter((h) => h.state === state).length)} ${state}`;
  const borrowed = hosts.filter((h) => h.borrowed).length;
  const settings = <Link href={resourceUrl({ kind: "node_pool", namespace: "", name: pool })}>Settings</Link>;
  return (
    <Card title={`Pool ${pool}`} actions={settings}>
      <Warnings warnings={paused ? [`The pool does not act: ${paused}`] : []} />
      <Facts
        facts={{
          Hosts: [...new Set(hosts.map((h) => h.state))].sort().map(tally).join(", "),
          Borrowed: borrowed > 0 && count(borrowed),
          ...energyFacts(energy),
        }}
      />
      <Table
        rows={hosts.filter((h) => `${h.name} ${h.state}`.toLowerCase().includes(search))}
        id={(h) => h.node_id || h.name}
        empty={search ? "No hosts match." : "The pool has no hosts."}
        columns={{
          Host: (h) => <NodeLink id={h.node_id} name={h.name} />,
          State: (h) => (
            <div className="row tight">
              <Badge status={h.state} />
              {h.borrowed && <Badge status="borrowed" />}
            </div>
          ),
          Since: (h) => time(h.since),
          Saving: (h) => h.state === "asleep" && (h.saving_watts === undefined ? "unknown" : watts(h.saving_watts)),
          Reason: (h) => <Advice text={h.reason} />,
          Actions: (h) => wakeable.includes(h.state) && <Wake id={h.node_id} state={h.state} borrowed={h.borrowed} />,
        }}
      />
      <details>
        <summary>Latest actions</summary>
        <Table
          rows={events.toReversed()}
          id={byIndex}
          empty="The pool has not acted yet."
          columns={{ Time: (e) => time(e.time), Host: (e) => e.host, Action: (e) => e.action, Reason: (e) => e.reason }}
        />
      </details>
    </Card>
  );
}
