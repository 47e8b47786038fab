import { Link } from "wouter";
import { useQuery } from "../../api/client";
import { Card, Page } from "../../components/layout";
import { useNamespace } from "../../components/lists";
import { Empty, Load, Warnings } from "../../components/Load";
import { Drawing } from "../../components/Drawing";
import { Table } from "../../components/Table";
import { allocUrl, kindUrl } from "../../routes";
import { FloatingIps } from "./FloatingIps";
import { layOut } from "./layout";
import { Trace } from "./Trace";

const page_size = 1000;
/** maxNamespaces is the number of namespaces that one page draws. */
const maxNamespaces = 10;

const useResources = (kind: string, namespace: string) =>
  useQuery("get", "/v1/resources/{kind}", { params: { path: { kind }, query: { namespace, page_size } } });

export function Networks() {
  const networks = useResources("network", useNamespace());
  const links = {
    network: "Networks",
    router: "Routers",
    security_group: "Security groups",
    floating_ip: "Floating IPs",
    dns_zone: "DNS zones",
    traffic_mirror: "Traffic mirrors",
    external_network: "External networks",
  };
  return (
    <Page title="Networks">
      <div className="row">
        Manage:
        {Object.entries(links).map(([kind, name]) => (
          <Link key={kind} className="button" href={kindUrl(kind)}>
            {name}
          </Link>
        ))}
      </div>
      <Load query={networks}>
        {({ resources }) => {
          const namespaces = [...new Set(resources.map((r) => r.namespace))];
          return (
            <>
              {namespaces.length === 0 && (
                <Empty>
                  No tenant networks. An operator enables them with <code>berth network enable</code>.
                </Empty>
              )}
              {namespaces.length > maxNamespaces && (
                <Warnings warnings={[`Only ${maxNamespaces} namespaces are shown. Select one to see it.`]} />
              )}
              {namespaces.slice(0, maxNamespaces).map((namespace) => (
                <Card key={namespace} title={`Namespace ${namespace}`}>
                  <NamespaceNetworks namespace={namespace} />
                </Card>
              ))}
            </>
          );
        }}
      </Load>
    </Page>
  );
}

function NamespaceNetworks({ namespace }: { namespace: string }) {
  const networks = useResources("network", namespace).data?.resources ?? [];
  const routers = useResources("router", namespace).data?.resources ?? [];
  const floatingIps = useResources("floating_ip", namespace).data?.resources ?? [];
  const attached = useQuery("get", "/v1/network/attachments", { params: { query: { namespace, page_size } } });
  return (
    <Load query={attached}>
      {({ attachments, next_page_token }) => (
        <>
          {networks.length > 0 && (
            <Drawing label="Topology" canvas={layOut({ networks, routers, floatingIps, attachments })} />
          )}
          {next_page_token && <Warnings warnings={[`Only the first ${page_size} attachments are shown.`]} />}
          {floatingIps.length > 0 && <FloatingIps rows={floatingIps} />}
          <Trace namespace={namespace} />
          <details>
            <summary>Attachments</summary>
            <Table
              rows={attachments}
              id={(a) => `${a.grant?.port}/${a.alloc_id}`}
              empty="No instance is attached."
              columns={{
                Instance: (a) => (a.alloc_id ? <Link href={allocUrl(a.alloc_id)}>{a.instance}</Link> : a.instance),
                Network: (a) => a.grant?.network,
                Addresses: (a) => a.grant?.addresses.join(" "),
                MAC: (a) => a.grant?.mac,
                "Security groups": (a) => a.security_groups.join(", "),
                Node: (a) => a.node_name || "reserved",
              }}
            />
          </details>
        </>
      )}
    </Load>
  );
}
