import type { ReactNode } from "react";
import { api } from "../api/client";
import type { Api } from "../api/types";
import { bytes, num, time } from "../format";
import { Action } from "./Action";
import { Meter } from "./layout";

type Restore = Api<"RestoreStatus">;

/** unfinished reports whether a restore is in progress, or is waiting. */
export const unfinished = (restore?: Restore) => ["verifying", "writing", "creating"].includes(restore?.phase ?? "");

interface Props {
  namespace: string;
  restore?: Restore;
  /** cancel replaces the action that cancels the restore. */
  cancel?: ReactNode;
}

/** RestoreStatus shows a restore that is unfinished or has not succeeded, and can cancel it. */
export function RestoreStatus({ namespace, restore, cancel }: Props) {
  if (!restore) return null;
  const { phase, summary, done, total } = restore;
  const active = unfinished(restore);
  return (
    <div className={`notice stack ${phase === "incomplete" ? "bad" : "warn"}`} role="status">
      <p>
        {summary} {restore.time && `(${active ? "started" : "ended"} ${time(restore.time)})`}
      </p>
      {num(total) > 0 && <Meter used={done} total={total} label={`${bytes(done)} of ${bytes(total)}`} />}
      {active && <div className="row">{cancel || <Cancel namespace={namespace} restore={restore} />}</div>}
    </div>
  );
}

/** Cancel is refused if the phase changes while its dialog is open, because the consequences then differ. */
function Cancel({ namespace, restore: { phase, volumes, backup_id } }: { namespace: string; restore: Restore }) {
  const force = phase === "writing";
  const params = { path: { name: volumes[0] ?? "" } };
  return (
    <Action
      label={force ? "Abandon restore" : "Cancel restore"}
      tone={force ? "danger" : undefined}
      title={`${force ? "Abandon" : "Cancel"} the restore of backup ${backup_id}?`}
      need={["storage", namespace]}
      subject={phase}
      run={() => api.POST("/v1/volumes/{name}/cancel-restore", { params, body: { namespace, force } })}
    >
      <p>
        {force
          ? `This leaves ${volumes.join(", ")} half-written. The VM cannot start until another restore or a revert succeeds.`
          : phase === "creating"
            ? `The new volume ${volumes.join(", ")} is deleted.`
            : "No disk has changed yet, and none will."}
      </p>
    </Action>
  );
}
