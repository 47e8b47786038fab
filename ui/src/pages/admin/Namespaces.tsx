import { useState } from "react";
import { Link } from "wouter";
import { api, result, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { createOnly, namespaceExists } from "../../api/upgrade";
import { Action, Field, listOf, type Form } from "../../components/Action";
import { Page } from "../../components/layout";
import { listOptions, NoRows, Pager, Search, useList } from "../../components/lists";
import { Load } from "../../components/Load";
import { byName, Table } from "../../components/Table";
import { num } from "../../format";
import { amounts, devicesOf, QuotaFields, quotaOf } from "./quota";

type Namespace = Api<"Namespace">;
type Deletion = { name: string; remnants: Api<"NamespaceRemnant">[] };

const need = ["cluster-write"] as const;

/** save keeps the fields that the form does not show. The API has no check-and-set for namespaces. */
async function save(form: Form, stored?: Namespace) {
  const name = stored?.name ?? form("name");
  const create_only = stored ? undefined : await createOnly(`Namespace ${name}`, () => namespaceExists(name));
  const params = { path: { name }, query: { create_only } };
  const body = {
    ...stored,
    description: form("description"),
    quota: quotaOf(form, stored?.quota),
    allowed_drivers: listOf(form("drivers")),
    weight: Number(form("weight")),
    borrow: Boolean(form("borrow")),
  };
  await api.PUT("/v1/namespaces/{name}", { params, body });
}

export function Namespaces() {
  const query = useList(["name", "description"]);
  const namespaces = useQuery("get", "/v1/namespaces", { params: { query } }, listOptions);
  const [deletion, setDeletion] = useState<Deletion>();
  const actions = (
    <>
      <Search label="Search namespaces" />
      <Action label="Create" tone="primary" title="Create a namespace" need={need} run={(form) => save(form)}>
        <Field label="Name" name="name" required />
        <Fields />
      </Action>
    </>
  );
  return (
    <Page title="Namespaces" actions={actions}>
      {deletion && deletion.remnants.length > 0 && <Remnants {...deletion} onHide={() => setDeletion(undefined)} />}
      <Load query={namespaces}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.namespaces}
              id={byName}
              empty={<NoRows noun="namespaces" />}
              columns={{
                Name: (n) => <Link href={`/jobs?${new URLSearchParams({ namespace: n.name })}`}>{n.name}</Link>,
                Description: (n) => n.description,
                Quota: ({ quota, default_quota }) =>
                  [
                    ...amounts.flatMap(({ key, format }) => (num(quota?.[key]) > 0 ? format(quota?.[key]) : [])),
                    ...devicesOf(quota),
                  ].join(", ") || (default_quota ? "default" : "none"),
                Drivers: (n) => n.allowed_drivers.join(", ") || "any",
                Weight: (n) => n.weight || 1,
                Actions: (n) => <Actions namespace={n} onDelete={setDeletion} />,
              }}
              sortBy={{ Name: byName }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </Page>
  );
}

function Remnants({ name, remnants, onHide }: Deletion & { onHide: () => void }) {
  return (
    <section className="notice" aria-label="Remains of the namespace">
      <p>Namespace {name} was deleted. These remain:</p>
      <ul>
        {remnants.map((r, i) => (
          <li key={i}>
            <b>
              {r.kind} {r.name}
            </b>
            : {r.effect} {r.command && <code>{r.command}</code>}
          </li>
        ))}
      </ul>
      <div className="row">
        <button onClick={onHide}>Hide</button>
      </div>
    </section>
  );
}

function Actions({ namespace, onDelete }: { namespace: Namespace; onDelete: (deletion: Deletion) => void }) {
  const { name } = namespace;
  const remove = async () => {
    const { remnants } = await result(api.DELETE("/v1/namespaces/{name}", { params: { path: { name } } }));
    onDelete({ name, remnants });
  };
  return (
    <div className="row">
      <Action
        label="Edit"
        title={`Edit namespace ${name}`}
        need={need}
        subject={namespace}
        run={(form) => save(form, namespace)}
      >
        <Fields namespace={namespace} />
      </Action>
      {name !== "default" && (
        <Action
          label="Delete"
          tone="danger"
          title={`Delete namespace ${name}?`}
          need={need}
          subject={namespace.create_revision}
          run={remove}
        >
          <p>
            The namespace, its quota, its limits and a project's default network are deleted. This fails while it has
            jobs, data or other resources. Tokens and policies lose their access to it, and a new namespace of this name
            inherits nothing.
          </p>
        </Action>
      )}
    </div>
  );
}

function Fields({ namespace: n }: { namespace?: Namespace }) {
  return (
    <>
      <Field label="Description" name="description" defaultValue={n?.description} />
      <div className="tiles">
        <QuotaFields namespace={n} />
        <Field
          label="Fair-share weight"
          name="weight"
          type="number"
          min={1}
          placeholder="1"
          defaultValue={n?.weight || ""}
        />
      </div>
      <Field label="Allowed drivers" name="drivers" placeholder="Any" defaultValue={n?.allowed_drivers.join(", ")} />
      <Field
        label="Borrow the idle quota of other namespaces"
        name="borrow"
        type="checkbox"
        defaultChecked={n?.borrow}
      />
    </>
  );
}
