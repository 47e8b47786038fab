import { Link } from "wouter";
import { polled, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { seesCluster, useCan } from "../auth/session";
import { Badge, Card, Meter, Page, toneOf } from "../components/layout";
import { Empty, ErrorBox, Load, Loading } from "../components/Load";
import { byId, Table } from "../components/Table";
import { count, num, percent, plural, ratio, resources, sum } from "../format";
import { jobUrl, nodeUrl, useParam } from "../routes";
import { CapacityLine } from "./capacity/CapacityLine";
import { states } from "./job/Health";
import { healthOptions } from "./job/Jobs";
import { awakeFleet, type AwakeFleet } from "./node/awake";
import { Problems } from "./Problems";
import { Setup } from "./Setup";

type Fleet = Api<"FleetUsage">;

export function Overview() {
  const fleet = useQuery("get", "/v1/fleet", {}, healthOptions);
  return (
    <Page title="Overview">
      <Setup />
      <Problems />
      {seesCluster(useCan()) && <CapacityLine />}
      <Load query={fleet}>
        {(data) => (
          <>
            <Usage fleet={data} />
            <JobStates fleet={data} />
            <Waiting />
          </>
        )}
      </Load>
      <Servers />
    </Page>
  );
}

function Usage({ fleet }: { fleet: Fleet }) {
  const params = { query: { filter: 'eligibility == "ineligible" or status == "asleep"', page_size: 10_000 } };
  const { data, error } = useQuery("get", "/v1/fleet/nodes", { params }, healthOptions);
  // Without the list, the totals would include the nodes that are asleep.
  if (!data && fleet.nodes.asleep) return error ? <ErrorBox error={error} /> : <Loading />;
  const closed = data?.nodes ?? [];
  const awake = awakeFleet(fleet, closed);
  return (
    <>
      <Capacity fleet={awake} />
      <HeatMap fleet={awake} closed={closed} />
    </>
  );
}

function Capacity({ fleet }: { fleet: AwakeFleet }) {
  return (
    <div className="tiles">
      {resources.map(({ key, name, format, unit }) => {
        const [used, total] = [fleet.allocated?.[key], fleet.capacity[key]];
        const asleep = sum(fleet.asleep, (n) => n.capacity?.[key]);
        return (
          <Card key={key} title={name}>
            <strong className="figure">{num(total) > 0 ? percent(ratio(used, total)) : "None"}</strong>
            <Meter used={used} total={total} label={`${format(used)} of ${format(total)} ${unit} allocated`} />
            {asleep > 0 && <small>{`${format(asleep)} more ${unit} on nodes that are asleep`}</small>}
          </Card>
        );
      })}
    </div>
  );
}

const closedState = (n: Api<"NodeSummary">) => (n.draining ? "draining" : "ineligible");

function HeatMap({ fleet, closed }: { fleet: AwakeFleet; closed: Api<"NodeSummary">[] }) {
  const [chosen, choose] = useParam("resource", "CPU");
  const { key } = resources.find((r) => r.name === chosen) ?? resources[0];
  const buttons = resources.map(({ name }) => (
    <button key={name} aria-pressed={name === chosen} onClick={() => choose(name)}>
      {name}
    </button>
  ));
  const statuses = Object.entries(fleet.nodes).map(([status, n]) => `${count(n)} ${status}`);
  const ineligible = closed.length - fleet.asleep.length;
  const perTile = fleet.ranges[0]?.nodes ?? 0;
  const named = fleet.ranges.length <= 48 && perTile === 1; // these tiles stay pale enough for their text
  return (
    <Card title="Fleet" actions={buttons}>
      {perTile === 0 && <Empty>No node has joined. Start an agent with berth cluster join.</Empty>}
      <div className={named ? "heat named" : "heat"}>
        {fleet.ranges.map((range) => {
          const load = ratio(range.allocated?.[key], range.capacity[key]);
          const absent = num(range.capacity[key]) === 0;
          const name = range.nodes > 1 ? `${range.first_name} to ${range.last_name}` : range.first_name;
          const own = range.nodes === 1 && closed.find((n) => n.id === range.first_id);
          const use = (absent ? "none" : percent(load)) + (range.asleep ? `, ${range.asleep} asleep` : "");
          const state = range.asleep === range.nodes ? "asleep" : own ? closedState(own) : use;
          const label = `${name}: ${named && range.unreachable ? "unreachable" : state}${!named && range.unreachable ? `, ${range.unreachable} unreachable` : ""}`;
          const href =
            range.nodes > 1 ? `/nodes?${new URLSearchParams({ from: range.first_name })}` : nodeUrl(range.first_id);
          return (
            <Link
              key={range.first_id}
              href={href}
              title={label}
              aria-label={label}
              className={`${range.unreachable ? "unreachable" : ""} ${absent || own ? "absent" : ""}`}
              style={{
                backgroundColor: `color-mix(in oklab, var(--accent) ${8 + Math.min(1, load) * (named ? 42 : 92)}%, var(--surface))`,
              }}
            >
              <span>{name}</span> <span>{range.unreachable ? "unreachable" : state}</span>
            </Link>
          );
        })}
      </div>
      <small>
        Nodes: {statuses.join(", ") || "none"}.{" "}
        {ineligible > 0 && `Drained, draining or ineligible for new work: ${count(ineligible)}. `}
        {plural(fleet.allocs, "allocation")}. Each tile is {plural(perTile, "node")}; a stronger colour is more
        allocated, and a red outline marks unreachable nodes.
      </small>
    </Card>
  );
}

function JobStates({ fleet: { jobs } }: { fleet: Fleet }) {
  const present = states.filter((state) => jobs[state]);
  return (
    <Card title="Jobs">
      <div className="row">
        {present.length === 0 && <small>The cluster has no jobs.</small>}
        {present.map((state) => (
          <Link key={state} className={`notice ${toneOf(state)}`} href={`/jobs?status=${state}&owned=all`}>
            {count(jobs[state])} {state}
          </Link>
        ))}
      </div>
    </Card>
  );
}

function Waiting() {
  const queue = useQuery(
    "get",
    "/v1/queue",
    { params: { query: { namespace: "*", limit: 5 } } },
    { refetchInterval: 5000 },
  );
  return (
    <Card title="Waiting" actions={<Link href="/queue">Queue ({count(queue.data?.total)})</Link>}>
      <Load query={queue}>
        {({ jobs }) => (
          <Table
            rows={jobs}
            id={(j) => j.position}
            empty="No job is waiting."
            columns={{
              Job: (j) => <Link href={jobUrl(j.namespace, j.job)}>{j.job}</Link>,
              Namespace: (j) => j.namespace,
              Instances: (j) => j.instances,
              Reason: (j) => j.detail,
            }}
          />
        )}
      </Load>
    </Card>
  );
}

function Servers() {
  const raft = useQuery("get", "/v1/operator/raft", { params: { query: { stale: true } } }, polled(3000));
  const members = useQuery("get", "/v1/members", {}, polled(10_000)).data?.members;
  return (
    <Card title="Servers">
      <Load query={raft}>
        {({ peers }) => (
          <Table
            rows={peers}
            id={byId}
            empty="The server has not joined a cluster."
            columns={{
              Name: (p) => p.name,
              Address: (p) => p.address,
              Role: (p) => (p.leader ? "leader" : p.voter ? "follower" : "non-voter"),
              Health: (p) => <Badge status={p.alive && !p.unresponsive ? "healthy" : "unreachable"} />,
              "Entries behind": (p) => (p.unresponsive ? "unknown" : count(p.behind)),
              Authentication: (p) => members?.find((m) => m.id === p.id)?.auth_mode,
            }}
          />
        )}
      </Load>
    </Card>
  );
}
