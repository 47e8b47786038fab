import { Link } from "wouter";
import { polled, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Badge, Card, Facts, Meter, Page } from "../components/layout";
import { Empty, Load } from "../components/Load";
import { Table } from "../components/Table";
import { count, num, resources, seconds, time } from "../format";
import { kindUrl, resourceUrl } from "../routes";

/** Measurements are not in the log, so no event announces them. */
const options = polled(3000);

export function Peers() {
  const list = useQuery("get", "/v1/peers", {}, options);
  const actions = (
    <>
      <Link className="button" href={kindUrl("exported_service")}>
        Exported services
      </Link>
      <Link className="button" href={kindUrl("peer_gateway")}>
        Gateways
      </Link>
    </>
  );
  return (
    <Page title="Peers" actions={actions}>
      <Load query={list}>
        {({ region, health, peers }) => (
          <>
            <div className="columns">
              <Card title={`${region} (this cluster)`}>{health && <Health health={health} />}</Card>
              {peers.map((peer) => (
                <Peer key={peer.region} peer={peer} />
              ))}
            </div>
            {peers.length === 0 ? (
              <Empty>This cluster has no peers. Create a token for another cluster with berth peer token REGION.</Empty>
            ) : (
              <Imports />
            )}
          </>
        )}
      </Load>
    </Page>
  );
}

function Peer({ peer }: { peer: Api<"Peer"> }) {
  const linked = peer.state === "connected" || peer.state === "slow";
  return (
    <Card title={peer.region} actions={<Badge status={peer.state} />}>
      {peer.reason && <p className="notice warn">{peer.reason}</p>}
      {peer.health && !linked && <small>These figures are from {time(peer.contact_time)}.</small>}
      {peer.health && <Health health={peer.health} />}
      <Facts
        facts={{
          "Round trip": peer.round_trip && `${count(seconds(peer.round_trip) * 1000)} ms`,
          Services: peer.trust_domain && `${peer.exports} exported, ${peer.imports} imported`,
          "Trust domain": peer.trust_domain,
        }}
      />
      <Link href={resourceUrl({ kind: "peering", namespace: "", name: peer.region })}>Settings</Link>
    </Card>
  );
}

function Health({ health }: { health: Api<"ClusterHealth"> }) {
  return (
    <>
      <Facts
        facts={{
          Version: health.version,
          Servers: `${health.alive_servers} of ${health.servers} alive`,
          Nodes: `${count(health.ready_nodes)} of ${count(health.nodes)} ready`,
        }}
      />
      {resources.map(({ key, name, format, unit }) => {
        const [used, total] = [health.allocated?.[key], health.capacity?.[key]];
        const label = `${name}: ${format(used)} of ${format(total)} ${unit} allocated`;
        return num(total) > 0 && <Meter key={key} used={used} total={total} label={label} />;
      })}
    </>
  );
}

function Imports() {
  const list = useQuery("get", "/v1/peers/imports", { params: { query: { namespace: "*" } } }, options);
  return (
    <Card title="Imported services">
      <Load query={list}>
        {({ imports }) => (
          <Table
            rows={imports}
            id={(i) => i.dns_name}
            empty="No peer exports a service to this cluster."
            columns={{
              Name: (i) => <code>{i.dns_name}</code>,
              Port: (i) => i.ports.join(", ") || "no gateway",
              Protocol: (i) => i.protocol,
              "Last report": (i) => <Badge status={i.available ? "ready" : "not ready"} />,
              Failover: (i) => i.failover.join(", "),
            }}
          />
        )}
      </Load>
    </Card>
  );
}
