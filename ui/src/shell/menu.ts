import { useContext } from "react";
import { CallerContext, seesCluster, useCan } from "../auth/session";
import { needOf, useKinds } from "../pages/resource/kind";
import { kindUrl } from "../routes";

/** Entry is a page and the capability that it needs. The list of a kind needs the one that the kind declares. */
type Entry = [name: string, path: string, capability?: string];

/** wholeCluster stands for the capabilities of seesCluster. */
const wholeCluster = "(whole cluster)";

/** The section without a title is always shown. Kinds that are not listed are under "All resources". */
const menu: Record<string, Entry[]> = {
  "": [
    ["Overview", "/", "cluster-read"],
    ["Projects", "/projects"],
    ["All resources", "/resources"],
  ],
  Compute: [
    ["VMs", "/vms", "read"],
    ["Jobs", "/jobs", "read"],
    ["Packs", "/packs", "read"],
    ["Allocations", "/allocs", "read"],
    ["Queue", "/queue", "read"],
    ["Time shares", kindUrl("time_share")],
    ["Topology", "/topology", "read"],
    ["Images", "/images", "read"],
    ["Variables", "/variables", "secret-read"],
    ["SSH keys", kindUrl("ssh_key")],
  ],
  Networking: [
    ["Networks", "/networks", "read"],
    ["Services", "/services", "read"],
    ["Load balancers", kindUrl("load_balancer")],
    ["Floating IPs", kindUrl("floating_ip")],
    ["Security groups", kindUrl("security_group")],
    ["Routers", kindUrl("router")],
    ["DNS zones", kindUrl("dns_zone")],
    ["VPNs", kindUrl("vpn")],
  ],
  Storage: [
    ["Volumes", "/volumes", "read"],
    ["Buckets", kindUrl("bucket")],
    ["Backups", "/backups", "read"],
    ["Replication", kindUrl("replication")],
    ["Recycle bin", "/recycle", "read"],
    ["Storage pools", kindUrl("storage_pool")],
    ["Ceph", kindUrl("ceph")],
  ],
  Monitoring: [
    ["Problems", "/problems", "read"],
    ["Capacity", "/capacity", "read"],
    ["History", "/history"],
    ["Usage", "/usage"],
    ["Quotas", "/quotas", "read"],
    ["Incidents", "/incidents", "cluster-read"],
    ["Notifications", kindUrl("notification")],
    ["Silences", kindUrl("silence")],
  ],
  Fleet: [
    ["Nodes", "/nodes", "cluster-read"],
    ["Machines", "/machines", "cluster-read"],
    ["Node pools", kindUrl("node_pool")],
    ["Power", "/power", wholeCluster],
    ["Scheduling", "/scheduling", "cluster-read"],
    ["Replay", "/replay", wholeCluster],
    ["Checks", kindUrl("cluster_check")],
    ["Maintenance", kindUrl("maintenance")],
    ["Rebalancing", kindUrl("rebalance_policy")],
    ["Idle GPUs", kindUrl("idle_gpu_policy")],
    ["Peers", "/peers", "cluster-read"],
  ],
  Access: [
    ["Namespaces", "/namespaces", "cluster-read"],
    ["Users", "/users", "admin"],
    ["Tokens", "/tokens", "admin"],
    ["Policies", "/policies", "admin"],
    ["My account", "/account"],
  ],
};

const entries = Object.values(menu).flat();

/** entryOf returns the entry whose pages include a path. */
export function entryOf(path: string) {
  const page = path
    .replace(/^\/new\b/, "/jobs")
    .replace(/^\/catalogue\b/, "/packs")
    .replace(/^\/resources\/network\b/, "/networks");
  const candidates = entries.filter(([, href]) => `${page}/`.startsWith(`${href}/`) || page === href);
  return candidates.sort(([, a], [, b]) => b.length - a.length)[0];
}

/** menuTitle returns the name of the entry with exactly this path. */
export const menuTitle = (path: string) => entries.find(([, href]) => href === path)?.[0];

/** useMenu returns the sections with the pages that the user may use. */
export function useMenu(): [title: string, entries: Entry[]][] {
  const [can, kinds] = [useCan(), useKinds().data?.kinds];
  const hasAccount = Boolean(useContext(CallerContext)?.token?.login);
  const allowed = ([, href, capability]: Entry) => {
    if (href === "/account") return hasAccount;
    if (capability === wholeCluster) return seesCluster(can);
    if (!href.startsWith(kindUrl(""))) return !capability || can(...needOf(capability, "*"));
    return kinds?.some((kind) => kindUrl(kind.name) === href && can(...needOf(kind.read_capability, "*")));
  };
  return Object.entries(menu)
    .map(([title, pages]): [string, Entry[]] => [title, pages.filter(allowed)])
    .filter(([, pages]) => pages.length > 0);
}
