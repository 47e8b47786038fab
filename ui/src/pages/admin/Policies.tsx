import { useState } from "react";
import { api, result, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { createOnly } from "../../api/upgrade";
import { clusterCapabilities, namespaceCapabilities } from "../../auth/session";
import { Action, Field, type Form } from "../../components/Action";
import { Badge, Page } from "../../components/layout";
import { Load } from "../../components/Load";
import { byName, Table } from "../../components/Table";

type Policy = Api<"Policy">;

const need = ["admin"] as const;

async function save(form: Form, isNew: boolean) {
  const namespaces = Array.from({ length: Number(form("rules")) }, (_, i) => ({
    name: form(`namespace${i}`).trim(),
    capabilities: form.all(`capabilities${i}`),
  })).filter((rule) => rule.name || rule.capabilities.length > 0);
  const policy = { name: form("name"), description: form("description"), cluster: form.all("cluster"), namespaces };
  const exists = async () => (await result(api.GET("/v1/policies"))).policies.some((p) => p.name === policy.name);
  const create_only = isNew ? await createOnly(`Policy ${policy.name}`, exists) : undefined;
  return api.POST("/v1/policies", { params: { query: { create_only } }, body: policy });
}

export function Policies() {
  const list = useQuery("get", "/v1/policies");
  const actions = (
    <Action label="Create" tone="primary" title="Create a policy" need={need} run={(form) => save(form, true)}>
      <Fields />
    </Action>
  );
  return (
    <Page title="Policies" actions={actions}>
      <Load query={list}>
        {({ policies }) => (
          <div className="card">
            <Table
              rows={policies}
              id={byName}
              empty="There are no policies."
              columns={{
                Name: (p) => p.name,
                Description: (p) => p.description,
                Cluster: (p) => p.cluster.join(", "),
                Namespaces: (p) =>
                  p.namespaces.map((rule, i) => (
                    <p key={i}>
                      <b>{rule.name}</b>: {rule.capabilities.join(", ")}
                    </p>
                  )),
                Actions: (p) => (p.builtin ? <Badge status="built-in role" /> : <Actions policy={p} />),
              }}
              sortBy={{}}
            />
          </div>
        )}
      </Load>
    </Page>
  );
}

function Actions({ policy }: { policy: Policy }) {
  const { name } = policy;
  const remove = () => api.DELETE("/v1/policies/{name}", { params: { path: { name } } });
  return (
    <div className="row">
      <Action label="Edit" title={`Edit policy ${name}`} need={need} subject={policy} run={(form) => save(form, false)}>
        <Fields policy={policy} />
        <small>The change applies to existing tokens.</small>
      </Action>
      <Action label="Delete" tone="danger" title={`Delete policy ${name}?`} need={need} run={remove}>
        <p>The policy is permanently deleted, and no longer grants its capabilities to any token.</p>
      </Action>
    </div>
  );
}

function Fields({ policy }: { policy?: Policy }) {
  const blank = { name: "", capabilities: [] };
  const [rules, setRules] = useState(policy?.namespaces ?? [blank]);
  return (
    <>
      <Field label="Name" name="name" required readOnly={Boolean(policy)} defaultValue={policy?.name} />
      <Field label="Description" name="description" defaultValue={policy?.description} />
      <fieldset>
        <legend>Cluster</legend>
        <Capabilities name="cluster" known={clusterCapabilities} granted={policy?.cluster ?? []} />
      </fieldset>
      <input type="hidden" name="rules" value={rules.length} />
      {rules.map((rule, i) => (
        <fieldset key={i} className="stack">
          <legend>Rule {i + 1}</legend>
          <Field label="Namespace" name={`namespace${i}`} placeholder="shop, team-* or *" defaultValue={rule.name} />
          <Capabilities name={`capabilities${i}`} known={namespaceCapabilities} granted={rule.capabilities} />
        </fieldset>
      ))}
      <button type="button" onClick={() => setRules([...rules, blank])}>
        Add a rule
      </button>
      <small>To remove a rule, clear its namespace and capabilities.</small>
    </>
  );
}

/** Capabilities also lists granted ones that this console does not know, so that an edit keeps them. */
function Capabilities({ name, known, granted }: { name: string; known: string[]; granted: string[] }) {
  return (
    <div className="choices">
      {[...new Set([...known, ...granted])].map((c) => (
        <Field key={c} label={c} name={name} value={c} type="checkbox" defaultChecked={granted.includes(c)} />
      ))}
    </div>
  );
}
