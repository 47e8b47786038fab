import { Link } from "wouter";
import { api, onDemand, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Field } from "../../components/Action";
import { Card, Facts, Meter } from "../../components/layout";
import { ErrorBox, Warnings } from "../../components/Load";
import { Table } from "../../components/Table";
import { allocName, instant, plural, time } from "../../format";
import { jobUrl } from "../../routes";
import { isActive } from "../alloc/Allocs";
import { replacementObstacle } from "./replacement";

const need = ["node-write"] as const;

export function DrainActions({ node, allocs }: { node: Api<"Node">; allocs: Api<"Alloc">[] }) {
  const params = { path: { node_id: node.id } };
  const drain = (body: { disable?: boolean; deadline?: string; reason?: string; ignore_system?: boolean }) =>
    api.POST("/v1/nodes/{node_id}/drain", { params, body });
  if (node.drain) {
    const label = node.drain.done_time ? "Return to service" : "Cancel drain";
    return <Action label={label} need={need} run={() => drain({ disable: true })} />;
  }
  const eligibility = node.eligibility === "eligible" ? "ineligible" : "eligible";
  const names =
    allocs
      .slice(0, 10)
      .map((a) => `${a.namespace}/${allocName(a)}`)
      .join(", ") + (allocs.length > 10 ? ", …" : "");
  return (
    <>
      <Action
        label={`Mark ${eligibility}`}
        need={need}
        run={() => api.POST("/v1/nodes/{node_id}/eligibility", { params, body: { eligibility } })}
      />
      <Action
        label="Drain"
        tone="danger"
        title={`Drain ${node.name}?`}
        need={need}
        run={(form) =>
          drain({
            deadline: form("minutes") ? `${Number(form("minutes")) * 60}s` : undefined,
            reason: form("reason"),
            ignore_system: Boolean(form("system")),
          })
        }
      >
        <p>
          This moves {plural(allocs.length, "allocation")} to other nodes{names && `: ${names}`}. Tasks that cannot
          migrate live are restarted and lose their memory and non-persistent files.
        </p>
        <Prediction id={node.id} />
        <Field
          label="Stop the remaining allocations after (minutes; empty: wait)"
          name="minutes"
          type="number"
          min={1}
        />
        <Field label="Reason" name="reason" />
        <Field label="Keep system jobs running" name="system" type="checkbox" />
      </Action>
    </>
  );
}

/** Prediction shows the harm that a drain would do. A drain does not wait for it, and its failure blocks nothing. */
function Prediction({ id }: { id: string }) {
  const params = { path: { node_id: id } };
  const { data, error } = useQuery("get", "/v1/nodes/{node_id}/drain/plan", { params }, onDemand);
  return (
    <div className="stack" role="status">
      {error ? (
        <>
          <p>It is unknown whether all work can move.</p>
          <ErrorBox error={error} />
        </>
      ) : !data ? (
        <p className="notice">Checking whether all work can move…</p>
      ) : data.blocked || data.warnings.length > 0 ? (
        <>
          <Warnings warnings={data.warnings} />
          {data.blocked && (
            <p>An instance of a service cannot move now. The drain will wait for it until its deadline.</p>
          )}
        </>
      ) : (
        <p className="notice good">All work can move, and the drain ends no failure margin.</p>
      )}
    </div>
  );
}

export function DrainProgress({ id, drain, allocs }: { id: string; drain: Api<"Drain">; allocs: Api<"Alloc">[] }) {
  const disks = useQuery("get", "/v1/recycle", { params: { query: { namespace: "*", node_id: id } } });
  const all = useQuery("get", "/v1/allocs", { params: { query: { namespace: "*", node_id: id, page_size: 10_000 } } });
  const gone = all.data?.allocs.filter((a) => !isActive(a) && instant(a.status_time) >= instant(drain.start_time));
  const left = drain.done_time ? 0 : allocs.length;
  const total = left + (gone?.length ?? 0);
  const copying = disks.data?.awaited_allocs.length ?? 0;
  const label = drain.done_time ? "Drain complete" : `${plural(left, "allocation")} left`;
  return (
    <Card title="Drain">
      <Meter used={drain.done_time ? 1 : total - left} total={drain.done_time ? 1 : total} label={label} />
      <Facts
        facts={{
          Started: time(drain.start_time),
          Deadline: time(drain.deadline),
          Finished: time(drain.done_time),
          Reason: drain.reason,
          "Waiting for the disks of": copying > 0 && plural(copying, "allocation"),
        }}
      />
      {left > 0 && <Remaining drain={drain} allocs={allocs} />}
    </Card>
  );
}

/** maxExplained limits the jobs whose status a page loads. */
const maxExplained = 20;

type Alloc = Api<"Alloc">;

/** Remaining lists the groups that are still on a draining node, and why. */
function Remaining({ drain, allocs }: { drain: Api<"Drain">; allocs: Alloc[] }) {
  const keyOf = (a: Alloc) => `${a.namespace}/${a.job}.${a.group}`;
  const membersOf = (first: Alloc) => allocs.filter((a) => keyOf(a) === keyOf(first));
  const groups = [...new Map(allocs.map((a) => [keyOf(a), a])).values()];
  return (
    <>
      <Table
        rows={groups.slice(0, maxExplained)}
        id={keyOf}
        empty=""
        columns={{
          Group: (a) => <Link href={jobUrl(a.namespace, a.job)}>{keyOf(a)}</Link>,
          Instances: (a) => membersOf(a).length,
          "Why it is still here": (a) => <WaitReason drain={drain} allocs={membersOf(a)} />,
        }}
      />
      {groups.length > maxExplained && <small>{plural(groups.length - maxExplained, "more group")} follow.</small>}
    </>
  );
}

/** WaitReason explains the allocations of one group, as `berth node drain` does. */
function WaitReason({ drain, allocs }: { drain: Api<"Drain">; allocs: Alloc[] }) {
  const { namespace, job, group } = allocs[0]!;
  const params = { path: { job }, query: { namespace } };
  const status = useQuery("get", "/v1/jobs/{job}/status", { params }).data;
  const wanted = allocs.filter((a) => a.desired === "run");
  const tasks = wanted.flatMap((a) => a.tasks);
  if (wanted.length === 0) return "It is stopping.";
  if (!status?.job) return null;
  if (status.job.type === "system") return drain.ignore_system ? "System jobs keep running." : "System jobs stop last.";
  if (status.job.type.endsWith("batch")) return "It runs to completion, or until the deadline.";
  const blocker = tasks.find((t) => t.stays)?.stays;
  if (blocker) return `It cannot migrate live: ${blocker.reason}`;
  return (
    replacementObstacle(status.evaluation, group) ?? "It is moving, or waits for its turn within the disruption budget."
  );
}
