import { Link } from "wouter";
import { api } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Field, type Form } from "../../components/Action";
import { Badge, Card, Facts } from "../../components/layout";
import { Warnings } from "../../components/Load";
import { byName, Table } from "../../components/Table";
import { instant, time } from "../../format";
import { jobUrl, resourceUrl } from "../../routes";

/** Status is a part of berth.v1.TimeShareStatus, without its empty fields. */
interface Status {
  turn?: Partial<Api<"TimeShareTurn">>;
  active?: string;
  sides?: { name: string; groups?: string[]; desired?: number; in_service?: number; on_standby?: number }[];
  next_time?: string;
  next_side?: string;
  notes?: string[];
}

/** timeShareLinks links to the time shares that a job's groups take part in, or returns false. */
export function timeShareLinks({ namespace, groups }: Api<"Job">) {
  const names = [...new Set(groups.flatMap((group) => group.time_share?.name ?? []))];
  const links = names.map((name) => (
    <Link key={name} href={resourceUrl({ kind: "time_share", namespace, name })}>
      {name}
    </Link>
  ));
  return links.length > 0 && <div className="row">{links}</div>;
}

export function TimeShare({ resource: { namespace, name, spec, status } }: { resource: Api<"Resource"> }) {
  const { turn, active, sides = [], next_time, next_side, notes = [] } = (status?.details ?? {}) as Status;
  const resting = active && sides.find((side) => side.name !== active)?.name;
  const held = instant(turn?.held_until) > Date.now();
  const need = ["lifecycle", namespace] as const;
  const send = (body: { side?: string; hold?: string; force?: boolean; resume?: boolean }) =>
    api.POST("/v1/time-shares/{name}/switch", { params: { path: { name } }, body: { ...body, namespace } });
  const change = (form: Form) =>
    send({
      side: resting,
      hold: form("hold") ? `${Number(form("hold")) * 60}s` : undefined,
      force: Boolean(form("force")),
    });
  const actions = (
    <>
      {held && <Action label="End the hold" need={need} run={() => send({ resume: true })} />}
      <Action
        label="Switch"
        tone="primary"
        title={`Give side ${resting} the turn?`}
        need={need}
        obstacle={!resting && "No job takes part yet"}
        subject={resting}
        run={change}
      >
        <p>
          Side {active} goes on standby, and side {resting} into service. No instance restarts.
        </p>
        <Field
          label="Hold the turn for (minutes; empty: until the schedule or demand ends it)"
          name="hold"
          type="number"
          min={1}
        />
        <Field label="Switch even if no instance is ready" name="force" type="checkbox" />
      </Action>
    </>
  );
  return (
    <Card title="Turn" actions={actions}>
      <Warnings warnings={notes} />
      <Facts
        facts={{
          "In service": active,
          Since: time(turn?.start_time),
          Reason: turn?.reason,
          "Held until": held && time(turn?.held_until),
          "Next change": next_time && `${time(next_time)}, ${next_side ? `to ${next_side}` : "then by demand"}`,
          "Switches on demand": (spec as { on_demand?: boolean } | undefined)?.on_demand ? "yes" : "no",
        }}
      />
      <Table
        rows={sides}
        id={byName}
        empty="No job takes part yet."
        columns={{
          Side: byName,
          State: (side) => active && <Badge status={side.name === active ? "active" : "standby"} />,
          Desired: (side) => side.desired ?? 0,
          "In service": (side) => side.in_service ?? 0,
          "On standby": (side) => side.on_standby ?? 0,
          Groups: (side) => (
            <div className="row">
              {side.groups?.map((group) => (
                <Link key={group} href={jobUrl(namespace, group.slice(0, group.lastIndexOf("/")))}>
                  {group}
                </Link>
              ))}
            </div>
          ),
        }}
      />
    </Card>
  );
}
