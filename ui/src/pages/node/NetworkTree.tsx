import { useState } from "react";
import { Link } from "wouter";
import { useQuery } from "../../api/client";
import { useCan } from "../../auth/session";
import { Badge, Card, Meter, Page } from "../../components/layout";
import { Search, useNamespace } from "../../components/lists";
import { Empty, Load } from "../../components/Load";
import { NodeLink } from "../../components/NodeLink";
import { count, plural } from "../../format";
import { jobUrl, useParam } from "../../routes";
import "./network-tree.css";
import { placeTree, totalsOf, type Domain, type PlacedNode } from "./places";

/** maxOpenNodes is the largest number of nodes that are drawn before the user opens a domain. */
const maxOpenNodes = 200;

const refetchInterval = 10_000;

const matches = (n: PlacedNode, text: string) =>
  [n.name, n.pool, n.gpu_model, ...n.jobs].some((word) => word.toLowerCase().includes(text.toLowerCase()));

/** useAsleep returns the IDs of the nodes that are asleep, or undefined if they are unknown, as for a tenant. */
function useAsleep(nodes: PlacedNode[] = []) {
  const params = { query: { filter: 'status == "asleep"', page_size: 10_000 } };
  const enabled = useCan()("cluster-read") && nodes.some((n) => !n.available);
  const { data } = useQuery("get", "/v1/fleet/nodes", { params }, { enabled, refetchInterval });
  return data && new Set(data.nodes.map((n) => n.id));
}

/** NetworkTree draws the nodes below their zones, spines, switches and NVLink domains, with the jobs on them. */
export function NetworkTree() {
  const [search] = useParam("q");
  const query = { namespace: useNamespace() };
  const topology = useQuery("get", "/v1/topology", { params: { query } }, { refetchInterval });
  const asleep = useAsleep(topology.data?.nodes);
  return (
    <Page title="Topology" actions={<Search label="Node, pool, GPU model or job" />}>
      <Load query={topology}>
        {({ nodes: all }) => {
          const nodes = all
            .filter((n) => matches(n, search))
            .map((n) => ({ ...n, asleep: !n.available && asleep?.has(n.id) }));
          if (nodes.length === 0) return <Empty>No nodes match, or none are visible to you.</Empty>;
          return (
            <Card title="Network" actions={<Totals nodes={nodes} />}>
              <Members nodes={nodes} domains={placeTree(nodes)} small={nodes.length <= maxOpenNodes} />
            </Card>
          );
        }}
      </Load>
    </Page>
  );
}

function Members({ nodes, domains, small }: { nodes: PlacedNode[]; domains: Domain[]; small: boolean }) {
  if (domains.length > 0) return domains.map((d) => <Subtree key={d.title} domain={d} small={small} />);
  return (
    <div className="place-nodes">
      {nodes.map((n) => (
        <NodeTile key={n.id} node={n} />
      ))}
    </div>
  );
}

function Subtree({ domain: { title, nodes, children }, small }: { domain: Domain; small: boolean }) {
  const [chosen, choose] = useState<boolean>();
  const open = chosen ?? (small || children.length > 0);
  return (
    <details className="place-domain" open={open}>
      <summary
        onClick={(e) => {
          e.preventDefault();
          choose(!open);
        }}
      >
        <strong>{title}</strong> <Totals nodes={nodes} />
      </summary>
      {open && <Members nodes={nodes} domains={children} small={small} />}
    </details>
  );
}

function Totals({ nodes }: { nodes: PlacedNode[] }) {
  const { gpus, free, asleep, jobs } = totalsOf(nodes);
  return (
    <small>
      {plural(nodes.length, "node")}
      {asleep > 0 && ` (${count(asleep)} asleep)`}, {plural(jobs, "job")}
      {gpus > 0 && `, ${count(free)} of ${plural(gpus, "GPU")} free`}
    </small>
  );
}

/** Unavailable is red only if the node is known not to be asleep. */
function Unavailable({ node: { asleep } }: { node: PlacedNode }) {
  if (asleep === undefined) return <span className="badge">unavailable</span>;
  return <Badge status={asleep ? "asleep" : "unavailable"} />;
}

function NodeTile({ node }: { node: PlacedNode }) {
  const { gpus, free } = totalsOf([node]);
  return (
    <div className="place-node">
      <div>
        <NodeLink id={node.id} name={node.name} /> {!node.available && <Unavailable node={node} />}
      </div>
      <small>{[node.pool, node.gpu_model, node.idle && !node.asleep && "idle"].filter(Boolean).join(", ")}</small>
      {gpus > 0 && <Meter used={gpus - free} total={gpus} label={`${free} of ${gpus} GPUs free`} />}
      {node.jobs.map((job) => {
        const slash = job.indexOf("/");
        return (
          <Link key={job} href={jobUrl(job.slice(0, slash), job.slice(slash + 1))}>
            {job}
          </Link>
        );
      })}
    </div>
  );
}
