import { api, polled, useQuery } from "../../api/client";
import { Action, Field } from "../../components/Action";
import { Card } from "../../components/layout";
import { Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { allocName, bytes, time } from "../../format";
import type { TaskProps } from "./task";

export function Snapshots({ alloc, task }: TaskProps) {
  const [path, need] = [{ alloc_id: alloc.id }, ["storage", alloc.namespace] as const];
  const list = useQuery(
    "get",
    "/v1/allocs/{alloc_id}/snapshots",
    { params: { path, query: { task } } },
    polled(10_000),
  );
  const create = (
    <Action
      label="Take snapshot"
      tone="primary"
      title={`Snapshot of ${allocName(alloc)}`}
      need={need}
      run={(form) =>
        api.POST("/v1/allocs/{alloc_id}/snapshots", {
          params: { path },
          body: { task, name: form("name"), description: form("description"), memory: Boolean(form("memory")) },
        })
      }
    >
      <Field label="Name" name="name" required />
      <Field label="Description" name="description" />
      <Field label="Include memory" name="memory" type="checkbox" />
    </Action>
  );
  return (
    <Card title="Snapshots" actions={create}>
      <Load query={list}>
        {({ snapshots }) => (
          <Table
            rows={snapshots}
            id={(s) => s.name}
            empty="The VM has no snapshots."
            columns={{
              Name: (s) => s.name,
              Taken: (s) => time(s.time),
              Contents: (s) => (s.memory ? "disks and memory" : "disks"),
              Size: (s) => bytes(s.bytes),
              Description: (s) => s.description,
              Actions: ({ name, ...s }) => (
                <div className="row">
                  <Action
                    label="Revert"
                    tone="danger"
                    title={`Revert to ${name}?`}
                    need={need}
                    run={(form) =>
                      api.POST("/v1/allocs/{alloc_id}/snapshots/{name}/revert", {
                        params: { path: { ...path, name } },
                        body: { task, disks_only: Boolean(form("disks_only")) },
                      })
                    }
                  >
                    <p>
                      Everything that {allocName(alloc)} has written since {time(s.time)} is lost.
                    </p>
                    {s.memory && (
                      <Field
                        label="Boot from the snapshot's disks, without its memory"
                        name="disks_only"
                        type="checkbox"
                      />
                    )}
                  </Action>
                  <Action
                    label="Delete"
                    tone="danger"
                    title={`Delete snapshot ${name}?`}
                    need={need}
                    run={() =>
                      api.DELETE("/v1/allocs/{alloc_id}/snapshots/{name}", {
                        params: { path: { ...path, name }, query: { task } },
                      })
                    }
                  >
                    <p>The VM's state of {time(s.time)} is lost. Its current disks are unaffected.</p>
                  </Action>
                </div>
              ),
            }}
          />
        )}
      </Load>
    </Card>
  );
}
