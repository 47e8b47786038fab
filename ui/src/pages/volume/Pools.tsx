import { api, polled, result, useQuery } from "../../api/client";
import { Action, Caution } from "../../components/Action";
import { Badge, Card, Meter } from "../../components/layout";
import { Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { mib, num } from "../../format";

/** Format erases data only after the user has seen and accepted its description. */
function Format({ name }: { name: string }) {
  const warning = (content: string) => `The LUN holds ${content}. Confirm to erase it.`;
  const format = (wipe: string) =>
    result(api.POST("/v1/storage-pools/{name}/format", { params: { path: { name } }, body: { wipe } }));
  return (
    <Action
      label="Format"
      title={`Format the LUN of pool ${name}`}
      tone="danger"
      need={["cluster-write"]}
      run={async (_, accepted) => {
        let { content } = await format("");
        if (content && accepted.includes(warning(content))) ({ content } = await format(content));
        return content && new Caution([warning(content)]);
      }}
    >
      <p>A LUN that is already formatted for this pool is not changed. Other data is shown before it is erased.</p>
    </Action>
  );
}

export function Pools() {
  const pools = useQuery("get", "/v1/storage-pools", {}, polled(15_000));
  return (
    <Card title="Storage pools">
      <Load query={pools}>
        {({ pools }) => (
          <Table
            rows={pools}
            id={(p) => `${p.name}/${p.node_name}`}
            empty="No node has a storage pool."
            columns={{
              Pool: (p) => (p.default ? `${p.name} (default)` : p.name),
              Type: (p) => p.type,
              Nodes: (p) => p.node_name || p.nodes,
              Status: (p) => (
                <>
                  <Badge status={p.nodes === 0 ? "unavailable" : p.problem || p.warning ? "degraded" : "ready"} />{" "}
                  {p.problem || p.warning} {p.type === "lvm" && p.nodes === 0 && <Format name={p.name} />}
                </>
              ),
              Used: (p) =>
                num(p.capacity_mib) > 0 && (
                  <Meter
                    used={p.used_mib}
                    total={p.capacity_mib}
                    label={`${mib(p.used_mib)} of ${mib(p.capacity_mib)}`}
                  />
                ),
              Provisioned: (p) => mib(p.provisioned_mib),
            }}
          />
        )}
      </Load>
    </Card>
  );
}
