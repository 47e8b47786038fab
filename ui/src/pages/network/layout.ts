import type { Api } from "../../api/types";
import { Canvas } from "../../components/Drawing";
import { resourceUrl, allocUrl } from "../../routes";
import { stateOf } from "../resource/kind";

type Resource = Api<"Resource">;

/** maxInstances is the number of instances that are drawn for one network. */
const maxInstances = 12;

export const field = (object: unknown, name: string) => (object as Record<string, unknown> | undefined)?.[name];
export const strings = (object: unknown, name: string) => [field(object, name) ?? []].flat() as string[];

export interface Inventory {
  networks: Resource[];
  routers: Resource[];
  floatingIps: Resource[];
  attachments: Api<"Attachment">[];
}

/** layOut arranges one namespace in four columns: external networks, routers, networks and instances. */
export function layOut({ networks, routers, floatingIps, attachments }: Inventory) {
  const canvas = new Canvas();
  const { add, boxes, edges, bottoms } = canvas;
  const about = (r: Resource) => ({ href: resourceUrl(r), state: stateOf(r) });
  const addRouter = (r: Resource, y: number) => {
    const id = `router of ${r.kind}/${r.name}`;
    const known = boxes.has(id);
    const router = add(1, y, "router", r.name, {
      id,
      lines: strings(r.status?.details, "external_addresses"),
      ...about(r),
    });
    for (const name of known ? [] : strings(r.spec, "gateway")) {
      const lines = floatingIps
        .filter((ip) => field(ip.spec, "external_network") === name)
        .map((ip) => `${strings(ip.status?.details, "address").join()} ${ip.name}`);
      edges.push({ from: add(0, router.y, "external network", name, { lines }), to: router });
    }
    return router;
  };

  const routerOf = (network: Resource) =>
    field(network.spec, "gateway") ? network : routers.find((r) => strings(r.spec, "networks").includes(network.name));
  for (const n of networks.toSorted((a, b) => (routerOf(a)?.name ?? "").localeCompare(routerOf(b)?.name ?? ""))) {
    const members = attachments.filter((a) => a.grant?.network === n.name);
    const former = strings(n.status?.details, "former_subnets").map((subnet) => `was ${subnet}`);
    const lines = [...strings(n.spec, "subnets"), ...former];
    const network = add(2, bottoms[3] ?? 0, "network", n.name, { lines, ...about(n) });
    const router = routerOf(n);
    if (router) edges.push({ from: addRouter(router, network.y), to: network });
    for (const a of members.slice(0, maxInstances)) {
      const rest = {
        id: `${a.grant?.port}/${a.alloc_id}`,
        lines: a.grant?.addresses ?? [],
        href: a.alloc_id && allocUrl(a.alloc_id),
      };
      edges.push({
        from: network,
        to: add(3, network.y, a.node_name ? `on ${a.node_name}` : "reserved", a.instance, rest),
      });
    }
    if (members.length > maxInstances) {
      const rest = add(3, network.y, "instances", `${members.length - maxInstances} more`, { id: `more/${n.name}` });
      edges.push({ from: network, to: rest });
    }
  }
  for (const r of routers) {
    const router = addRouter(r, 0);
    for (const name of strings(r.spec, "peers")) {
      const local = routers.find((other) => name === other.name || name === `${other.namespace}/${other.name}`);
      edges.push({
        from: local ? addRouter(local, 0) : add(0, router.y, "peer router", name),
        to: router,
        dashed: true,
      });
    }
  }
  return canvas;
}
