import { Link } from "wouter";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Badge, Card, Facts, Meter } from "../../components/layout";
import { byIndex, Table } from "../../components/Table";
import { time } from "../../format";
import { jobUrl, nodeUrl } from "../../routes";
import { changeSpec } from "./spec";

/** Spec and Status are parts of berth.v1.Maintenance and MaintenanceStatus, without their empty fields. */
interface Spec {
  job?: string;
  verify_job?: string;
  reboot?: boolean;
  check?: boolean;
  stop_unmovable?: boolean;
  paused?: boolean;
  cancelled?: boolean;
  skip?: string[];
  retry?: number;
}

interface Status {
  state?: string;
  reason?: string;
  total?: number;
  done?: number;
  skipped?: number;
  rack?: string;
  active?: NodeStatus[];
  finished?: NodeStatus[];
  next?: string[];
  start_time?: string;
  end_time?: string;
  retry?: number;
}

interface NodeStatus {
  node_id: string;
  name: string;
  rack?: string;
  step: string;
  failed?: boolean;
  message?: string;
  step_time?: string;
  job?: string;
}

const need = ["cluster-write"] as const;

/** jobLink links to a job "NAMESPACE/NAME". The name of a child job contains a slash. */
function jobLink(ref?: string) {
  const [namespace = "", ...name] = ref?.split("/") ?? [];
  return ref && <Link href={jobUrl(namespace, name.join("/"))}>{name.join("/")}</Link>;
}

const nodeColumns = {
  Node: (n: NodeStatus) => <Link href={nodeUrl(n.node_id)}>{n.name}</Link>,
  Rack: (n: NodeStatus) => n.rack,
  Step: (n: NodeStatus) => (
    <div className="row tight">
      <Badge status={n.step} />
      {n.failed && <Badge status="failed" />}
    </div>
  ),
  Details: (n: NodeStatus) => n.message,
  Job: (n: NodeStatus) => jobLink(n.job),
  Since: (n: NodeStatus) => time(n.step_time),
};

export function Maintenance({ resource }: { resource: Api<"Resource"> }) {
  const spec = (resource.spec ?? {}) as Spec;
  const status = (resource.status?.details ?? {}) as Status;
  const { state = "pending", total = 0, done = 0, skipped = 0, active = [], finished = [], next = [] } = status;
  const change = (fields: Spec) => () => changeSpec(resource, fields);
  const actions = !status.end_time && (
    <>
      {state === "failed" ? (
        <Action label="Retry" need={need} run={change({ paused: false, retry: (status.retry ?? 0) + 1 })} />
      ) : (
        !spec.cancelled && (
          <Action label={spec.paused ? "Resume" : "Pause"} need={need} run={change({ paused: !spec.paused })} />
        )
      )}
      {!spec.cancelled && (
        <Action
          label="Cancel maintenance"
          tone="danger"
          title={`Cancel maintenance ${resource.name}?`}
          need={need}
          run={change({ cancelled: true })}
        >
          <p>No further node starts, and the maintenance cannot be resumed.</p>
        </Action>
      )}
    </>
  );
  const skip = ({ name }: NodeStatus) => (
    <Action label="Skip" title={`Skip ${name}?`} need={need} run={change({ skip: [...(spec.skip ?? []), name] })}>
      <p>The maintenance continues without {name}. If its job or reboot has started, it stays ineligible.</p>
    </Action>
  );
  return (
    <>
      <Card title="Progress" actions={actions}>
        <Meter used={done + skipped} total={total} label={`${done} of ${total} nodes done, ${skipped} skipped`} />
        <Facts
          facts={{
            State: <Badge status={state} />,
            Reason: status.reason,
            Rack: !status.end_time && status.rack,
            Job: jobLink(spec.job),
            Reboot: spec.reboot ? "yes" : "no",
            "Stops in place": spec.stop_unmovable ? "instances that cannot move" : "instances with local volumes",
            "Verification job": jobLink(spec.verify_job),
            "Cluster check": spec.check ? "required" : "no",
            Started: time(status.start_time),
            Ended: time(status.end_time),
            Next: next.join(", "),
          }}
        />
      </Card>
      <Card title="In progress">
        <Table
          rows={active}
          id={(n) => n.node_id}
          empty="No node is in maintenance."
          columns={{ ...nodeColumns, "": skip }}
        />
      </Card>
      <Card title="Finished" actions={done + skipped > finished.length && <small>The latest {finished.length}</small>}>
        <Table rows={finished.toReversed()} id={byIndex} empty="No node has finished." columns={nodeColumns} />
      </Card>
    </>
  );
}
