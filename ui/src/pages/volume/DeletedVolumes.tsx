import { api, useQuery } from "../../api/client";
import { Action, Field } from "../../components/Action";
import { Card } from "../../components/layout";
import { Table } from "../../components/Table";
import { mib, time } from "../../format";

/** nameOf returns the name before the deletion. In the recycle bin, it is followed by "~" and the ID. */
const nameOf = (v: { name: string }) => v.name.replace(/~.*/, "");

/** DeletedVolumes lists the volumes in the recycle bin, if there are any. Those of a deleted VM return with the VM. */
export function DeletedVolumes({ namespace }: { namespace: string }) {
  const list = useQuery("get", "/v1/volumes", { params: { query: { namespace, deleted: true } } });
  const volumes = list.data?.volumes.filter((v) => !v.state?.vm) ?? [];
  if (volumes.length === 0) return null;
  return (
    <Card title="Deleted volumes">
      <Table
        rows={volumes}
        id={(v) => v.state?.id ?? v.name}
        empty=""
        columns={{
          Name: nameOf,
          Namespace: (v) => v.namespace,
          Size: (v) => mib(v.state?.directory ? v.state.charged_mib : v.state?.size_mib),
          Deleted: (v) => time(v.state?.delete_time),
          Expires: (v) => time(v.state?.expire_time) || "never",
          Actions: (v) => (
            <Action
              label="Restore"
              title={`Restore volume ${nameOf(v)}`}
              need={["storage", v.namespace]}
              run={(form) =>
                api.POST("/v1/volumes/{name}/restore", {
                  params: { path: { name: nameOf(v) } },
                  body: {
                    namespace: v.namespace,
                    item: v.state?.id,
                    new_name: form("name") === nameOf(v) ? undefined : form("name"),
                  },
                })
              }
            >
              <Field label="Name" name="name" required defaultValue={nameOf(v)} />
            </Action>
          ),
        }}
      />
    </Card>
  );
}
