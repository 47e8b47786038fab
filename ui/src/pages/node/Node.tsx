import { Link } from "wouter";
import { polled, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { NodeHistory } from "../../components/History";
import { Badge, Card, Facts, Page } from "../../components/layout";
import { Empty, Load, Warnings } from "../../components/Load";
import { byId, Table } from "../../components/Table";
import { HistoryCard } from "../../history/ObjectHistory";
import { allocUrl, jobUrl, useParam } from "../../routes";
import { hostPort, shortId } from "../../format";
import { AllocStatus } from "../alloc/Allocs";
import { Grant } from "../alloc/Grant";
import { CheckButton } from "../fleet/ClusterCheck";
import { Conditions, Crashes, Hold } from "../fleet/Conditions";
import { NodeIncidents } from "../fleet/Incidents";
import { BestEffort } from "./BestEffort";
import { DrainActions, DrainProgress } from "./Drain";
import { holdersOf } from "./model";
import { Overcommit, overcommittedOn } from "./Overcommit";
import { PowerNotice, Wake } from "./Power";
import { Topology } from "./Topology";
import { Uplinks } from "./Uplinks";

export function Node({ id }: { id: string }) {
  const usage = useQuery(
    "get",
    "/v1/nodes/{node_id}/usage",
    { params: { path: { node_id: id } } },
    // Measurements of memory cause no events.
    { refetchInterval: ({ state }) => overcommittedOn(state.data) > 0 && 5000 },
  );
  return <Load query={usage}>{(data) => data.node && <Details node={data.node} usage={data} />}</Load>;
}

function Details({ node, usage }: { node: Api<"Node">; usage: Api<"NodeUsage"> }) {
  const taints = [...node.taints, ...node.operator_taints].map(
    (t) => `${t.key}${t.value && `=${t.value}`} (${t.effect})`,
  );
  const can = useCan();
  const [power, borrowed] = [node.hold?.power, Boolean(node.meta.loan)];
  const status = (
    <>
      <Badge status={node.status} />
      {power
        ? power.phase !== "off" && <Badge status={power.phase} />
        : node.eligibility === "ineligible" && <Badge status="ineligible" />}
      {borrowed && <Badge status="borrowed" />}
      {node.hardware?.simulated && <Badge status="simulated" />}
    </>
  );
  const actions = power ? (
    <Wake id={node.id} state={power.phase} borrowed={borrowed} />
  ) : (
    <>
      {node.status === "ready" && !node.attributes["machine.id"] && can("read", "*") && (
        <Link className="button" href={`/capacity?${new URLSearchParams({ namespace: "*", host: node.name })}`}>
          If it fails
        </Link>
      )}
      {!node.attributes["machine.id"] && <CheckButton node={node.name} />}
      <DrainActions node={node} allocs={usage.allocs} />
    </>
  );
  return (
    <Page title={node.name} status={status} actions={actions}>
      <Facts
        facts={{
          Pool: node.pool,
          Architecture: node.arch,
          Address: node.address,
          Kernel: node.attributes["kernel.version"],
          Agent: node.version,
          Taints: taints.join(", "),
          Status: node.status_reason,
        }}
      />
      <Warnings warnings={node.hardware?.warnings ?? []} />
      {node.hold && (power ? <PowerNotice owner={node.hold.owner} power={power} /> : <Hold hold={node.hold} />)}
      <Conditions node={node} />
      {node.drain && (!power || power.phase === "draining") && (
        <DrainProgress id={node.id} drain={node.drain} allocs={usage.allocs} />
      )}
      <Overcommit usage={usage} />
      <Hardware node={node} usage={usage} />
      <Uplinks attributes={node.attributes} />
      <BestEffort offer={node.best_effort} allocs={usage.allocs} />
      <NodeHistory id={node.id} />
      <NodeIncidents name={node.name} />
      <Crashes crashes={node.crashes} />
      <HistoryCard kind="node" name={node.name} />
      <Card title="Drivers">
        <Table
          rows={node.drivers}
          id={(d) => d.name}
          empty="The node has no drivers."
          columns={{
            Driver: (d) => d.name,
            Health: (d) => <Badge status={d.healthy ? "healthy" : "unhealthy"} />,
            Details: (d) => d.message,
          }}
        />
      </Card>
      {node.host_ports.length > 0 && (
        <details className="card">
          <summary>Ports in use on the host</summary>
          {node.host_ports
            .map((p) => `${p.address ? hostPort(p.address, p.port) : p.port}${p.protocol && `/${p.protocol}`}`)
            .join(", ")}
        </details>
      )}
      <details className="card">
        <summary>Attributes and metadata</summary>
        <Facts
          facts={{
            ...node.attributes,
            ...Object.fromEntries(Object.entries(node.meta).map(([k, v]) => [`meta.${k}`, v])),
          }}
        />
      </details>
    </Page>
  );
}

function Hardware({ node, usage }: { node: Api<"Node">; usage: Api<"NodeUsage"> }) {
  const [param, select] = useParam("alloc");
  const holders = holdersOf(usage.allocs);
  const selected = holders.has(param) ? param : "";
  const enabled = node.status === "ready" && Boolean(node.hardware?.devices.some((d) => d.kind === "gpu"));
  const stats = useQuery(
    "get",
    "/v1/nodes/{node_id}/devices/stats",
    { params: { path: { node_id: node.id } } },
    { ...polled(3000), enabled },
  );
  const legend = (
    <>
      <small>
        <span className="swatch" />
        Free or shared
      </small>
      <small>
        <span className="swatch reserved" />
        Reserved
      </small>
      <small>
        <span className="swatch hidden" />
        Other namespaces
      </small>
    </>
  );
  const order = [...holders.keys()];
  return (
    <>
      <Card title="Topology" actions={legend}>
        {node.hardware?.cells.length ? (
          <Topology
            usage={usage}
            holders={holders}
            selected={selected}
            select={select}
            stats={stats.data?.devices ?? []}
          />
        ) : (
          <Empty>The node has not reported its hardware.</Empty>
        )}
      </Card>
      <Card title="Allocations" actions={<small>Select an allocation to highlight its grant.</small>}>
        <Table
          rows={usage.allocs.toSorted((a, b) => order.indexOf(a.id) - order.indexOf(b.id))}
          id={byId}
          empty="Nothing runs on this node."
          columns={{
            Instance: (a) => (
              <button aria-pressed={a.id === selected} onClick={() => select(a.id === selected ? "" : a.id)}>
                <span className="swatch" style={{ background: holders.get(a.id)?.color }} />
                {holders.get(a.id)?.name}
              </button>
            ),
            Status: (a) => <AllocStatus alloc={a} />,
            Grant: (a) => <Grant assignment={a.assignment} nodeAddress={node.address} />,
            ID: (a) => (
              <Link href={allocUrl(a.id)}>
                <code>{shortId(a.id)}</code>
              </Link>
            ),
            Namespace: (a) => a.namespace,
            Job: (a) => <Link href={jobUrl(a.namespace, a.job)}>{a.job}</Link>,
          }}
        />
      </Card>
    </>
  );
}
