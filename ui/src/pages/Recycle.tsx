import { api, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Action } from "../components/Action";
import { Page } from "../components/layout";
import { useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { byId, Table } from "../components/Table";
import { allocName, bytes, instant, num, time } from "../format";
import { Recover } from "./vm/copies";

type Disk = Api<"RetainedDisk">;

function describe(d: Disk) {
  if (d.vm) return `VM ${d.vm}`;
  if (d.volume) return `volume ${d.volume}`;
  return `${d.disk ? `disk ${d.disk}` : "all disks"} of ${d.job ? allocName(d) : `the unknown instance ${d.id.slice(0, 8)}`}`;
}

const placeOf = (d: Disk) => d.node_name || (d.pool && `pool ${d.pool}`);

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
              empty="The recycle bin is empty. Deleted VMs and volumes, and replaced and orphaned disks, appear here."
              columns={{
                Data: (d) => (
                  <>
                    {describe(d)} <small>{d.volumes.join(", ")}</small>
                  </>
                ),
                Namespace: (d) => d.namespace,
                Location: placeOf,
                Size: (d) => bytes(d.bytes),
                Reason: (d) => d.reason,
                Deleted: (d) => time(d.delete_time),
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
      {disk.vm ? (
        <Recover item={disk} />
      ) : (
        <Action
          label="Restore"
          title={`Restore ${describe(disk)}?`}
          need={need}
          run={() => api.POST("/v1/recycle/{disk_id}/restore", { params, body: {} })}
        >
          <p>
            {disk.volume
              ? "The volume gets its name and its snapshots back. It is not attached to a VM."
              : "The instance restarts with this data. Its current data moves to the recycle bin."}
          </p>
        </Action>
      )}
      <Action
        label="Delete"
        tone="danger"
        title={`Delete ${describe(disk)}?`}
        need={need}
        run={() => api.DELETE("/v1/recycle/{disk_id}", { params })}
      >
        <p>
          {disk.vm
            ? `The VM is permanently deleted with its volumes (${disk.volumes.join(", ") || "none"}) and their snapshots. It can then be recovered only from a backup.`
            : `${bytes(disk.bytes)} on ${placeOf(disk)} are permanently deleted.`}
        </p>
      </Action>
    </div>
  );
}
