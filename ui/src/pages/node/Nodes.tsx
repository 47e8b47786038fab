import { Link } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Badge, Meter, Page } from "../../components/layout";
import { Filter, listOptions, NoRows, Pager, Search, useList } from "../../components/lists";
import { Load } from "../../components/Load";
import { byId, Table } from "../../components/Table";
import { num, plural, ratio, resources } from "../../format";
import { nodeUrl, useParam } from "../../routes";
import { CheckButton } from "../fleet/ClusterCheck";
import { Holder } from "../fleet/Conditions";

type Summary = Api<"NodeSummary">;

const usageColumns = Object.fromEntries(
  resources.map(({ key, name, format }) => [
    name,
    (n: Summary) => {
      const [used, total] = [n.allocated?.[key], n.capacity?.[key]];
      return num(total) > 0 && <Meter used={used} total={total} label={`${format(used)} / ${format(total)}`} />;
    },
  ]),
);

const usageKeys = Object.fromEntries(
  resources.map(({ key, name }) => [name, (n: Summary) => ratio(n.allocated?.[key], n.capacity?.[key])]),
);

export function Nodes() {
  const list = useList("search", "status", "arch");
  const [from, setFrom] = useParam("from");
  const [devices] = useParam("devices");
  const filter = [list.filter, devices && "unhealthy_devices != 0"].filter(Boolean).join(" and ");
  const nodes = useQuery("get", "/v1/fleet/nodes", { params: { query: { ...list, filter, from } } }, listOptions);
  return (
    <Page title="Nodes" actions={<CheckButton />}>
      <div className="row">
        <Search label="Search by name, ID or pool" />
        <Filter param="status" options={["ready", "initializing", "asleep", "disconnected", "down"]} />
        <Filter param="arch" options={["amd64", "arm64"]} />
        <Filter param="devices" options={["unhealthy"]} />
        {from && <button onClick={() => setFrom("")}>From {from} ✕</button>}
      </div>
      <Load query={nodes}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.nodes}
              id={byId}
              empty={<NoRows noun="nodes" />}
              columns={{
                Name: (n) => <Link href={nodeUrl(n.id)}>{n.name}</Link>,
                Status: (n) => (
                  <div className="row tight">
                    <Badge status={n.status} />
                    {n.eligibility === "ineligible" && n.status !== "asleep" && (
                      <Badge status={n.draining ? "draining" : "ineligible"} />
                    )}
                    {n.simulated && <Badge status="simulated" />}
                    {n.unhealthy_devices > 0 && (
                      <span className="badge bad">{plural(n.unhealthy_devices, "unhealthy device")}</span>
                    )}
                    {n.conditions.map((type) => (
                      <span key={type} className="badge warn">
                        {type}
                      </span>
                    ))}
                    {n.hold_owner && <Holder owner={n.hold_owner} />}
                  </div>
                ),
                Pool: (n) => n.pool,
                Arch: (n) => n.arch,
                Allocations: (n) => n.allocs,
                ...usageColumns,
              }}
              sortBy={{ Name: (n) => n.name, Status: (n) => n.status, ...usageKeys }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </Page>
  );
}
