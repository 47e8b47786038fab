import { Link } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Page } from "../../components/layout";
import { listOptions, NoRows, Pager, Search, useList, useNamespace } from "../../components/lists";
import { Load } from "../../components/Load";
import { byName, Table } from "../../components/Table";
import { instant, isTime, time, titleOf } from "../../format";
import { kindUrl, resourceUrl } from "../../routes";
import { menuTitle } from "../../shell/menu";
import { needOf, ResourceStatus, stateOf, useKinds, type Kind } from "./kind";

export function Kinds() {
  const can = useCan();
  return (
    <Page title="All resources">
      <Load query={useKinds()}>
        {({ kinds }) => (
          <div className="card">
            <Table
              rows={kinds.filter((k) => can(...needOf(k.read_capability, "*")))}
              id={byName}
              empty="Your token cannot read any kind of resource."
              columns={{
                Kind: (k) => <Link href={kindUrl(k.name)}>{titleOf(k.name)}</Link>,
                "In HCL": (k) => <code>{k.name}</code>,
                Scope: (k) => k.scope,
                Description: (k) => k.description,
              }}
              sortBy={{ Kind: byName }}
            />
          </div>
        )}
      </Load>
    </Page>
  );
}

export function Resources({ kind }: { kind: Kind }) {
  const namespace = useNamespace();
  const params = { path: { kind: kind.name }, query: { ...useList(["name"]), namespace } };
  const list = useQuery("get", "/v1/resources/{kind}", { params }, listOptions);
  const creatable = !kind.managed_by && !(kind.fixed_name && list.data?.resources.length);
  const create = useCan()(...needOf(kind.write_capability, namespace)) && creatable && (
    <Link className="button primary" href={`${kindUrl(kind.name)}/new${location.search}`}>
      Create
    </Link>
  );
  type Row = Api<"Resource">;
  // The space keeps a kind's column from replacing a standard one with the same heading.
  const own = kind.columns.map((title, i) => [`${titleOf(title)} `, (r: Row) => r.columns[i] ?? ""] as const);
  const cells = own.map(([title, text]) => [title, (r: Row) => (isTime(text(r)) ? time(text(r)) : text(r))] as const);
  return (
    <Page title={menuTitle(kindUrl(kind.name)) ?? titleOf(kind.name)} actions={create}>
      <p className="muted">{kind.description}</p>
      <div className="row">
        <Search label="Search by name" />
      </div>
      <Load query={list}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.resources}
              id={(r) => `${r.namespace}/${r.name}`}
              empty={<NoRows noun="resources" />}
              columns={{
                Name: (r) => <Link href={resourceUrl(r)}>{r.name}</Link>,
                ...(kind.scope === "namespace" && { Namespace: (r: Row) => r.namespace }),
                Status: (r) => <ResourceStatus resource={r} />,
                ...Object.fromEntries(cells),
                Created: (r) => time(r.create_time),
              }}
              sortBy={{
                ...Object.fromEntries(own),
                Name: byName,
                Status: stateOf,
                Created: (r) => instant(r.create_time),
              }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </Page>
  );
}
