import { useState } from "react";
import { onDemand, useQuery } from "../../api/client";
import { Field, formOf, type Form } from "../../components/Action";
import { Card, Facts } from "../../components/layout";
import { Empty, Load } from "../../components/Load";
import { NamespaceChoice, useNamespaceChoice } from "../../components/namespace";
import { Picker } from "../../components/Picker";
import { time } from "../../format";
import { Obstacles } from "../job/Explanation";
import { PoolField, SizeFields, sizeFrom } from "../vm/fields";
import { describeRoom } from "./failures";

const usualSize = "medium";

const vmOf = (form: Form) => ({
  ...sizeFrom(form),
  gpus: Number(form("gpus")) || undefined,
  node_pool: form("node_pool").trim() || undefined,
  disks: form("pool") ? [{ name: "root", pool: form("pool") }] : undefined,
});

/** Headroom counts how many more VMs of a chosen size fit. */
export function Headroom() {
  const choice = useNamespaceChoice("read");
  const { namespace } = choice;
  const [vm, setVm] = useState<Partial<ReturnType<typeof vmOf>>>({ size: usualSize });
  const enabled = Boolean(namespace);
  const query = useQuery("post", "/v1/capacity/headroom", { body: { namespace, vm } }, { ...onDemand, enabled });
  const ask = (form: Form) => {
    if (JSON.stringify(vmOf(form)) === JSON.stringify(vm)) void query.refetch();
    else setVm(vmOf(form));
  };
  return (
    <Card title="Room for more VMs">
      <form
        className="headroom"
        onSubmit={(event) => {
          event.preventDefault();
          ask(formOf(event.currentTarget));
        }}
      >
        <SizeFields initial={usualSize} />
        <Field label="GPUs" name="gpus" type="number" min={1} max={64} placeholder="Those of the size" />
        <label>
          Node pool
          <Picker kind="node_pool" namespace="*" name="node_pool" placeholder="Default" />
        </label>
        <PoolField label="Root disk pool" name="pool" fallback="Default" />
        <NamespaceChoice choice={choice} />
        <div>
          <button className="primary" disabled={query.isFetching}>
            Count
          </button>
        </div>
      </form>
      {!enabled && <Empty>Choose the namespace whose quota and defaults apply.</Empty>}
      {enabled && (
        <Load query={query}>
          {(room) => (
            <>
              <Facts
                facts={{
                  "Fit now": <strong className="figure">{describeRoom(room).now}</strong>,
                  "While surviving the loss of a host": (
                    <strong className="figure">{describeRoom(room).withMargin}</strong>
                  ),
                  "Each VM": room.size,
                  Counted: time(new Date(query.dataUpdatedAt).toISOString()),
                }}
              />
              {room.notes.map((note) => (
                <small key={note}>{note}</small>
              ))}
              {room.limit && (
                <details className="obstacles">
                  <summary>Why no more fit</summary>
                  <Obstacles why={room.limit} />
                </details>
              )}
            </>
          )}
        </Load>
      )}
    </Card>
  );
}
