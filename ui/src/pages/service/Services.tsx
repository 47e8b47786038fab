import { Link } from "wouter";
import { useQuery } from "../../api/client";
import { Card, Facts, Meter, Page } from "../../components/layout";
import { listOptions, NoRows, Pager, Search, useList, useNamespace } from "../../components/lists";
import { Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { ratio } from "../../format";
import { serviceUrl } from "../../routes";
import { Application } from "./Application";
import { Instances } from "./Instances";

export function Services() {
  const query = { ...useList(["name"]), namespace: useNamespace() };
  const services = useQuery("get", "/v1/services", { params: { query } }, listOptions);
  return (
    <Page title="Services">
      <div className="row">
        <Search label="Search services" />
      </div>
      <Load query={services}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.services}
              id={(s) => `${s.namespace}/${s.name}`}
              empty={<NoRows noun="services" hint="A job registers one with a service block." />}
              columns={{
                Name: (s) => <Link href={serviceUrl(s.namespace, s.name)}>{s.name}</Link>,
                Namespace: (s) => s.namespace,
                Ready: (s) => <Meter used={s.ready} total={s.instances} label={`${s.ready} of ${s.instances} ready`} />,
                Tags: (s) => s.tags.join(", "),
              }}
              sortBy={{ Name: (s) => s.name, Ready: (s) => ratio(s.ready, s.instances) }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
      {query.namespace !== "*" && <Application namespace={query.namespace} />}
    </Page>
  );
}

export function Service({ namespace, name }: { namespace: string; name: string }) {
  const params = { path: { service: name }, query: { namespace } };
  const service = useQuery("get", "/v1/services/{service}", { params });
  return (
    <Page title={name}>
      <Load query={service}>
        {({ instances }) => (
          <>
            <Facts
              facts={{
                Namespace: namespace,
                Ready: `${instances.filter((i) => i.ready).length} of ${instances.length}`,
              }}
            />
            <Card title="Instances">
              <Instances instances={instances} />
            </Card>
            <Application namespace={namespace} service={name} />
          </>
        )}
      </Load>
    </Page>
  );
}
