import { api, useQuery } from "../../api/client";
import { Action } from "../../components/Action";
import { Card } from "../../components/layout";
import { Table } from "../../components/Table";
import { mib, time } from "../../format";

/** DeletedVolumes lists the volumes in the recycle bin, if there are any. */
export function DeletedVolumes({ namespace }: { namespace: string }) {
  const volumes =
    useQuery("get", "/v1/volumes", { params: { query: { namespace, deleted: true } } }).data?.volumes ?? [];
  if (volumes.length === 0) return null;
  return (
    <Card title="Deleted volumes">
      <Table
        rows={volumes}
        id={(v) => v.state?.id ?? v.name}
        empty=""
        columns={{
          Name: (v) => v.name,
          Namespace: (v) => v.namespace,
          Size: (v) => mib(v.state?.size_mib),
          Deleted: (v) => time(v.state?.delete_time),
          Expires: (v) => time(v.state?.expire_time) || "never",
          Actions: ({ name, namespace }) => (
            <Action
              label="Restore"
              need={["storage", namespace]}
              run={() => api.POST("/v1/volumes/{name}/restore", { params: { path: { name } }, body: { namespace } })}
            />
          ),
        }}
      />
    </Card>
  );
}
