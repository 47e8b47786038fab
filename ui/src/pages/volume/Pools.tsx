import { polled, useQuery } from "../../api/client";
import { Badge, Card, Meter } from "../../components/layout";
import { Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { mib, num } from "../../format";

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
              Pool: (p) => p.name,
              Type: (p) => p.type,
              Nodes: (p) => p.node_name || p.nodes,
              Status: (p) => (
                <>
                  <Badge status={p.nodes === 0 ? "unavailable" : p.problem ? "degraded" : "ready"} /> {p.problem}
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
