import { useState } from "react";
import { api, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Action, Field, type Form } from "../components/Action";
import { Page } from "../components/layout";
import { listOptions, NoRows, Pager, Search, useList, useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { NamespaceField } from "../components/namespace";
import { Table } from "../components/Table";
import { instant, time } from "../format";

type Variable = Api<"Variable">;

/** save writes the form's items, unless another user has changed the variable since it was opened. */
function save(form: Form, stored: Variable["items"] = {}) {
  const item = (i: number) => {
    const [key, value] = [form(`key${i}`), form(`value${i}`)];
    // A textarea normalizes line endings, which must not alter a value that was not edited.
    return [key, stored[key]?.replace(/\r\n?/g, "\n") === value ? stored[key] : value] as const;
  };
  const rows = Array.from({ length: Number(form("rows")) }, (_, i) => item(i)).filter(([key]) => key);
  const repeated = rows.find(([key], i) => rows.findIndex(([other]) => other === key) < i);
  if (repeated) throw new Error(`The key ${repeated[0]} appears twice.`);
  const variable = { namespace: form("namespace"), name: form("name"), items: Object.fromEntries(rows) };
  return api.POST("/v1/variables", { body: { variable, check: true, check_revision: form("revision") } });
}

export function Variables() {
  const namespace = useNamespace();
  const variables = useQuery(
    "get",
    "/v1/variables",
    { params: { query: { ...useList(["name"]), namespace } } },
    listOptions,
  );
  const create = (
    <Action
      label="Create"
      tone="primary"
      title="Create a variable"
      need={["secret-write", namespace]}
      run={(form) => save(form)}
    >
      <Items
        variable={{
          name: "",
          namespace: "",
          items: { "": "" },
          modify_revision: "0",
        }}
      />
    </Action>
  );
  return (
    <Page title="Variables" actions={create}>
      <div className="row">
        <Search label="Search variables" />
      </div>
      <Load query={variables}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.variables}
              id={(v) => `${v.namespace}/${v.name}`}
              empty={<NoRows noun="variables" hint="Variables are key/value data for task templates." />}
              columns={{
                Name: (v) => v.name,
                Namespace: (v) => v.namespace,
                Keys: (v) => Object.keys(v.items).join(", "),
                Modified: (v) => time(v.modify_time),
                Actions: (v) => <Actions variable={v} />,
              }}
              sortBy={{ Modified: (v) => instant(v.modify_time) }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </Page>
  );
}

function Actions({ variable }: { variable: Variable }) {
  const { name, namespace, items } = variable;
  const need = ["secret-write", namespace] as const;
  const remove = () =>
    api.DELETE("/v1/variables/{name}", { params: { path: { name }, query: { namespace, if_unused: true } } });
  return (
    <div className="row">
      <Action label="Edit" title={`Edit ${name}`} need={need} run={(form) => save(form, items)}>
        <Items variable={variable} />
      </Action>
      <Action label="Delete" tone="danger" title={`Delete variable ${name}?`} need={need} run={remove}>
        <p>
          The values of {Object.keys(items).join(", ")} are permanently deleted. Templates that read them can no longer
          render.
        </p>
      </Action>
    </div>
  );
}

function Items({ variable }: { variable: Pick<Variable, "name" | "namespace" | "items" | "modify_revision"> }) {
  const [opened] = useState(variable);
  const [rows, setRows] = useState(Object.entries(opened.items));
  const exists = opened.modify_revision !== "0";
  return (
    <>
      <Field label="Name" name="name" required readOnly={exists} defaultValue={opened.name} placeholder="app/db" />
      {exists ? (
        <Field label="Namespace" name="namespace" readOnly value={opened.namespace} />
      ) : (
        <NamespaceField capability="secret-write" />
      )}
      <input type="hidden" name="revision" value={opened.modify_revision} />
      <input type="hidden" name="rows" value={rows.length} />
      {rows.map(([key, value], i) => (
        <div key={i} className="tiles">
          <input aria-label="Key" placeholder="Key (empty: remove the item)" name={`key${i}`} defaultValue={key} />
          <textarea
            aria-label="Value"
            placeholder="Value"
            name={`value${i}`}
            defaultValue={value}
            rows={1}
            spellCheck={false}
          />
        </div>
      ))}
      <button type="button" onClick={() => setRows([...rows, ["", ""]])}>
        Add an item
      </button>
    </>
  );
}
