import { useLocation } from "wouter";
import { api, result } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Field } from "../../components/Action";
import { Meter } from "../../components/layout";
import { allocName, bytes } from "../../format";
import { allocUrl } from "../../routes";
import type { TaskProps } from "./task";

export function Power({ alloc, task }: TaskProps) {
  const [, navigate] = useLocation();
  const [params, name, need] = [
    { path: { alloc_id: alloc.id } },
    allocName(alloc),
    ["lifecycle", alloc.namespace] as const,
  ];
  const control = (action: string) => () =>
    api.POST("/v1/allocs/{alloc_id}/control", { params, body: { task, action } });
  const migrate = async (node_id: string) => {
    const successor = await result(api.POST("/v1/allocs/{alloc_id}/migrate", { params, body: { node_id } }));
    navigate(allocUrl(successor.alloc_id));
  };
  const paused = ["paused", "suspended"].includes(alloc.tasks.find((t) => t.task === task)?.condition ?? "");
  return (
    <>
      <Action label={paused ? "Resume" : "Pause"} need={need} run={control(paused ? "resume" : "pause")} />
      <Action label="Migrate" title={`Live-migrate ${name}`} need={need} run={(form) => migrate(form("node"))}>
        <Field label="Destination node" name="node" placeholder="The best fit" />
      </Action>
      <Action label="Shut down" tone="danger" title={`Shut down ${name}?`} need={need} run={control("powerdown")}>
        <p>
          This presses the VM's power button, and its services stop. The job's restart policy decides whether it starts
          again.
        </p>
      </Action>
      <Action label="Reset" tone="danger" title={`Reset ${name}?`} need={need} run={control("reset")}>
        <p>The VM reboots without shutting down. Its memory and any data that it has not written to disk are lost.</p>
      </Action>
    </>
  );
}

export function Migration({ migration: m }: { migration: Api<"Migration"> }) {
  const done = m.phase === "done";
  const label = done
    ? `Migrated with a pause of ${Math.round(parseFloat(m.downtime || "0") * 1000)} ms`
    : `Migrating (${m.phase}): ${bytes(m.sent_bytes)} of ${bytes(m.total_bytes)}`;
  return <Meter used={done ? 1 : m.sent_bytes} total={done ? 1 : m.total_bytes} label={label} />;
}
