import { polled, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Badge, Card } from "../../components/layout";
import { Load } from "../../components/Load";
import { byIndex, Table } from "../../components/Table";
import { count, duration, instant, mib, num, time } from "../../format";

function formatInput({ metric, value, target, needed, starting, missing }: Api<"ScalingInput">) {
  const unit = { requests: "/s", concurrency: "", prometheus: "" }[metric] ?? "%";
  const measured =
    (value as number | undefined) === undefined
      ? "unknown"
      : `${count(value)}${unit}, target ${count(target)}${unit} per instance, needs ${count(needed)}`;
  return [`${metric}: ${measured}`, starting > 0 && `${starting} starting`, missing].filter(Boolean).join("; ");
}

const inputs = (row: { inputs: Api<"ScalingInput">[] }) =>
  row.inputs.map((i) => <p key={i.metric}>{formatInput(i)}</p>);

function Decisions({ decisions }: { decisions: Api<"ScalingDecision">[] }) {
  return (
    <Card title="Autoscaler">
      <Table
        rows={decisions}
        id={(d) => d.group}
        empty=""
        columns={{
          Group: (d) => d.group,
          Count: (d) => `${d.count}${d.standby > 0 ? ` +${d.standby} standby` : ""}`,
          Bounds: (d) => `${d.min} to ${d.max}${d.schedule && ` (schedule ${d.schedule})`}`,
          Decision: (d) => (
            <>
              {d.reason} {d.at_max && <Badge status="at max" />}{" "}
              {d.metrics_missing && <Badge status="metrics missing" />}
              {d.refused && (
                <p>
                  <Badge status="refused" /> {d.refused}
                </p>
              )}
            </>
          ),
          Inputs: inputs,
        }}
      />
    </Card>
  );
}

/** Scaling shows the autoscaler's current decisions, and the past changes of the job's counts. */
export function Scaling({ job }: { job: Api<"Job"> }) {
  const params = { path: { job: job.name }, query: { namespace: job.namespace } };
  const scaling = useQuery("get", "/v1/jobs/{job}/scaling", { params }, polled(2000));
  return (
    <Load query={scaling}>
      {({ decisions, events }) => (
        <>
          {decisions.length > 0 && <Decisions decisions={decisions} />}
          {events.length > 0 && (
            <details className="card">
              <summary>Scaling history</summary>
              <Table
                rows={events.toSorted((a, b) => instant(b.time) - instant(a.time))}
                id={byIndex}
                empty=""
                columns={{
                  Time: (e) => time(e.time),
                  Group: (e) => e.group,
                  Count: (e) => `${e.previous} → ${e.count}${e.standby_count ? ` +${e.standby_count} standby` : ""}`,
                  By: (e) => (e.automatic ? "autoscaler" : "user"),
                  Reason: (e) => e.reason,
                  Inputs: inputs,
                }}
              />
            </details>
          )}
        </>
      )}
    </Load>
  );
}

export function Recommendations({ sizes }: { sizes: Api<"SizeRecommendation">[] }) {
  const hasTarget = "Follows its scaling target";
  return (
    sizes.length > 0 && (
      <Card title="Recommended sizes" actions={<small>Per instance, with 20% of headroom</small>}>
        <Table
          rows={sizes}
          id={(s) => s.group}
          empty=""
          columns={{
            Group: (s) => s.group,
            "Peak CPU": (s) => `${s.used_cpu_milli}m of ${s.requested_cpu_milli}m`,
            "Recommended CPU": (s) => (s.cpu_milli ? `${s.cpu_milli}m` : hasTarget),
            "Peak memory": (s) => `${mib(s.used_memory_mib)} of ${mib(s.requested_memory_mib)}`,
            "Recommended memory": (s) => (num(s.memory_mib) ? `${s.memory_mib} MiB` : hasTarget),
            "Measured for": (s) => duration(s.period),
          }}
        />
      </Card>
    )
  );
}
