import { api, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Action } from "../components/Action";
import { Page } from "../components/layout";
import { useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { byId, Table } from "../components/Table";
import { allocName, bytes, instant, num, time } from "../format";

type Disk = Api<"RetainedDisk">;

const describe = (d: Disk) =>
  `${d.disk ? `disk ${d.disk}` : "all disks"} of ${d.job ? allocName(d) : "an unknown instance"}`;

export function Recycle() {
  const bin = useQuery("get", "/v1/recycle", { params: { query: { namespace: useNamespace() } } });
  return (
    <Page title="Recycle bin">
      <Load query={bin}>
        {({ disks }) => (
          <div className="card">
            <Table
              rows={disks}
              id={byId}
              empty="The recycle bin is empty. Replaced and orphaned disks appear here."
              columns={{
                Data: describe,
                Namespace: (d) => d.namespace,
                Node: (d) => d.node_name,
                Size: (d) => bytes(d.bytes),
                Reason: (d) => d.reason,
                Expires: (d) => time(d.expire_time) || "never",
                Actions: (d) => <Actions disk={d} />,
              }}
              sortBy={{ Size: (d) => num(d.bytes), Expires: (d) => instant(d.expire_time) || Number.MAX_VALUE }}
            />
          </div>
        )}
      </Load>
    </Page>
  );
}

function Actions({ disk }: { disk: Disk }) {
  const [params, need] = [{ path: { disk_id: disk.id } }, ["storage", disk.namespace] as const];
  return (
    <div className="row">
      <Action
        label="Restore"
        title={`Restore ${describe(disk)}?`}
        need={need}
        run={() => api.POST("/v1/recycle/{disk_id}/restore", { params, body: {} })}
      >
        <p>The instance restarts with this data. Its current data moves to the recycle bin.</p>
      </Action>
      <Action
        label="Delete"
        tone="danger"
        title={`Delete ${describe(disk)}?`}
        need={need}
        run={() => api.DELETE("/v1/recycle/{disk_id}", { params })}
      >
        <p>
          {bytes(disk.bytes)} on {disk.node_name} are permanently deleted.
        </p>
      </Action>
    </div>
  );
}
