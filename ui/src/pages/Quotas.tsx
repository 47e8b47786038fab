import { useQuery } from "../api/client";
import { Card, Meter, Page } from "../components/layout";
import { Pager, Search, useList } from "../components/lists";
import { Empty, Load } from "../components/Load";
import { count, mib, milli, num } from "../format";

export function Quotas() {
  const namespaces = useQuery("get", "/v1/namespaces", {
    params: { query: { ...useList(["name", "description"]), page_size: 12 } },
  });
  return (
    <Page title="Quotas" actions={<Search label="Search namespaces" />}>
      <Load query={namespaces}>
        {(page) => (
          <>
            {page.namespaces.length === 0 && <Empty>No namespaces match.</Empty>}
            {page.namespaces.map(({ name, description }) => (
              <Card key={name} title={name} actions={<small>{description}</small>}>
                <Quota name={name} />
              </Card>
            ))}
            <Pager next={page.next_page_token} />
          </>
        )}
      </Load>
    </Page>
  );
}

export function Quota({ name }: { name: string }) {
  const usage = useQuery("get", "/v1/namespaces/{name}/usage", { params: { path: { name } } });
  const meter = (title: string, format: (n?: string) => string, used?: string, limit?: string) => (
    <div key={title}>
      <h3>{title}</h3>
      <Meter
        used={used}
        total={limit}
        label={num(limit) > 0 ? `${format(used)} of ${format(limit)}` : `${format(used)}, no limit`}
      />
    </div>
  );
  return (
    <Load query={usage}>
      {({ used, quota }) => (
        <div className="tiles">
          {meter("CPU threads", milli, used?.cpu_milli, quota?.cpu_milli)}
          {meter("Memory", mib, used?.memory_mib, quota?.memory_mib)}
          {meter("Disk", mib, used?.disk_mib, quota?.disk_mib)}
          {meter("Volumes", mib, used?.storage_mib, quota?.storage_mib)}
          {meter("Allocations", count, used?.allocs, quota?.allocs)}
          {Object.keys({ ...used?.devices_milli, ...quota?.devices_milli }).map((kind) =>
            meter(`Devices: ${kind}`, milli, used?.devices_milli[kind], quota?.devices_milli[kind]),
          )}
        </div>
      )}
    </Load>
  );
}
