import { useState } from "react";
import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Field } from "../../components/Action";
import { Card, Facts, Meter } from "../../components/layout";
import { allocName, plural, time } from "../../format";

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
  const names = allocs.slice(0, 10).map(allocName).join(", ") + (allocs.length > 10 ? ", …" : "");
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

export function DrainProgress({ id, drain, allocs }: { id: string; drain: Api<"Drain">; allocs: Api<"Alloc">[] }) {
  const disks = useQuery("get", "/v1/recycle", { params: { query: { namespace: "*", node_id: id } } });
  const left = drain.done_time ? 0 : allocs.length;
  const [total, setTotal] = useState(left); // the most that this page has seen
  if (left > total) setTotal(left);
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
    </Card>
  );
}
