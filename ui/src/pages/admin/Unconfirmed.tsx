import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Action } from "../../components/Action";
import { Table } from "../../components/Table";
import { time } from "../../format";

type Credential = Api<"UnconfirmedCredential">;

const selectorOf = (c: Credential) => `${c.kind}/${c.id}`;

/** UnconfirmedCredentials lists the credentials that a restore has disabled. It shows nothing if there are none. */
export function UnconfirmedCredentials() {
  const waiting = useQuery("get", "/v1/auth/unconfirmed", {}, { enabled: useCan()("admin") }).data?.credentials ?? [];
  if (waiting.length === 0) return null;
  return (
    <section className="card stack" aria-label="Unconfirmed credentials">
      <p className="notice warn">
        The cluster was restored from a snapshot. These credentials are disabled, because they may have been revoked
        since. Revoke or reset those that were, and confirm the others.
      </p>
      <Table
        rows={waiting}
        id={selectorOf}
        empty={null}
        columns={{
          Kind: (c) => c.kind,
          Name: (c) => c.name,
          ID: (c) => <code>{c.id}</code>,
          Policies: (c) => c.policies.join(", "),
          Created: (c) => time(c.create_time),
          Actions: (c) => <Confirm label="Confirm" subject={`${c.kind} ${c.name}`} credentials={[c]} />,
        }}
      />
      <div className="row">
        <Confirm label="Confirm all" subject="all listed credentials" credentials={waiting} />
      </div>
    </section>
  );
}

function Confirm({ label, subject, credentials }: { label: string; subject: string; credentials: Credential[] }) {
  const confirm = () => api.POST("/v1/auth/confirm", { body: { credentials: credentials.map(selectorOf) } });
  return (
    <Action label={label} title={`Confirm ${subject}?`} need={["admin"]} run={confirm}>
      <p>
        A confirmed credential works as it did when the snapshot was saved, with the password and roles of that time.
      </p>
    </Action>
  );
}
