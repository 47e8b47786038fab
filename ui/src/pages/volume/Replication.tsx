import { Link } from "wouter";
import { api } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Field, type Form } from "../../components/Action";
import { Badge, Card, Facts } from "../../components/layout";
import { Warnings } from "../../components/Load";
import { age, time } from "../../format";
import { vmUrl, volumeUrl } from "../../routes";

interface Spec {
  vm?: string;
  volume?: string;
  schedule?: string;
}

/** Status is the part of ReplicationStatus that the page shows. Absent fields have their zero value. */
interface Status {
  role?: string;
  peer?: string;
  pool?: string;
  copy_time?: string;
  diverged?: boolean;
  late?: boolean;
  warnings?: string[];
}

type Props = { resource: Api<"Resource"> };

const partsOf = ({ spec, status }: Api<"Resource">) =>
  [(spec ?? {}) as Spec, (status?.details ?? {}) as Status] as const;

export function Replication({ resource: r }: Props) {
  const [spec, s] = partsOf(r);
  const href = spec.vm ? vmUrl(r.namespace, spec.vm) : volumeUrl(r.namespace, spec.volume ?? "");
  const subject = spec.vm ? `VM ${spec.vm}` : `Volume ${spec.volume ?? ""}`;
  return (
    <>
      <Warnings warnings={s.warnings ?? []} />
      <Card title="Copy" actions={<Actions resource={r} />}>
        <Facts
          facts={{
            Of: spec.vm && s.role !== "primary" ? subject : <Link href={href}>{subject}</Link>,
            "This site": s.role && <Badge status={s.diverged ? "diverged" : s.role} />,
            "Other site": s.peer,
            Pool: s.pool,
            Schedule: spec.schedule,
            "Standby's copy": s.copy_time
              ? `${time(s.copy_time)} (${age(s.copy_time)}${s.late ? ", late" : ""})`
              : "None",
          }}
        />
      </Card>
    </>
  );
}

function Actions({ resource: r }: Props) {
  const [spec, s] = partsOf(r);
  const request = { params: { path: { name: r.name } }, body: { namespace: r.namespace } };
  const rehearse = (form: Form) =>
    api.POST("/v1/replications/{name}/rehearse", {
      ...request,
      body: { ...request.body, new_name: form("name"), network: form("network") },
    });
  const noCopy = !s.copy_time && "This site has no complete copy";
  return (
    <>
      {s.role === "primary" && !s.diverged && (
        <Action
          label="Copy now"
          need={["storage", r.namespace]}
          run={() => api.POST("/v1/replications/{name}/sync", request)}
        />
      )}
      {s.role === "standby" && !s.diverged && (
        <>
          <Action
            label="Rehearse"
            title="Start an isolated clone?"
            need={["submit", r.namespace]}
            obstacle={noCopy}
            run={rehearse}
          >
            <Field label="Name" name="name" placeholder={`${spec.vm ?? spec.volume ?? ""}-rehearsal`} />
            {spec.vm && <Field label="Isolated network" name="network" placeholder="None: the link is down" />}
          </Action>
          <Action
            label="Switch over"
            title="Make this site the primary?"
            need={["submit", r.namespace]}
            obstacle={noCopy}
            run={() => api.POST("/v1/replications/{name}/switchover", request)}
          >
            <p>Region {s.peer} stops writing and sends its last changes. No data is lost.</p>
          </Action>
        </>
      )}
      {s.role && s.role !== "primary" && (
        <Action
          label="Fail over"
          tone="danger"
          title="Make this site the primary without the other one?"
          need={["submit", r.namespace]}
          run={() => api.POST("/v1/replications/{name}/failover", request)}
        >
          <p>Changes after the last complete copy stay in region {s.peer}. That site is not stopped.</p>
        </Action>
      )}
      {s.diverged && (
        <Action
          label="Discard"
          tone="danger"
          title="Destroy this site's data?"
          need={["submit", r.namespace]}
          run={() => api.POST("/v1/replications/{name}/discard", request)}
        >
          <p>The volumes and their snapshots are permanently destroyed here, and copied again from region {s.peer}.</p>
        </Action>
      )}
    </>
  );
}
