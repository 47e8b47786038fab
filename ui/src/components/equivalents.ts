// The console's pages and buttons that do the same as the CLI commands in the server's advice.
import { allocUrl, jobUrl, kindUrl, machineUrl, packUrl, projectUrl, resourceUrl, vmUrl, volumeUrl } from "../routes";

/** Part is a piece of advice, which may be a link. */
export interface Part {
  text: string;
  href?: string;
}

/** Page names a page and links to it, as far as a command's namespace and operands are known. */
type Page = (namespace: string | undefined, ...operands: string[]) => Part;

const pageOf = (noun: string, name: string | undefined, href: string | undefined) =>
  name ? { text: `the page of ${noun} ${name}`, href } : { text: `the ${noun}'s page` };

const object =
  (noun: string, url: (namespace: string, name: string) => string, tab = ""): Page =>
  (namespace, name) => {
    const { text, href } = pageOf(noun, name, namespace && name && url(namespace, name));
    return tab ? { text: `${text}, under ${tab}`, href: href && `${href}/${tab.toLowerCase()}` } : { text, href };
  };

const clusterObject =
  (noun: string, url: (name: string) => string): Page =>
  (_, name) =>
    pageOf(noun, name, name && url(name));

const list =
  (title: string, path: string): Page =>
  (namespace, name) => ({
    text: `the ${title} page${name ? ` (${name})` : ""}${namespace === "*" ? " of all projects" : ""}`,
    href: namespace ? `${path}?${new URLSearchParams({ namespace })}` : path,
  });

const clusterList =
  (title: string, path: string): Page =>
  (_, ...operands) =>
    list(title, path)(undefined, ...operands);

/** unnamed omits the operands, for a page that does not show them. */
const unnamed =
  (page: Page): Page =>
  (namespace) =>
    page(namespace);

const resource: Page = (namespace, kind, name) => {
  if (!kind) return { text: "the All resources page", href: "/resources" };
  const noun = kind.replaceAll("_", " ");
  if (!name) return { text: `the ${noun} list`, href: kindUrl(kind) };
  return pageOf(noun, name, resourceUrl({ kind, namespace: namespace ?? "", name }));
};

const project: Page = (namespace) => pageOf("project", namespace, namespace && projectUrl(namespace));

const [job, vm, volume] = [object("job", jobUrl), object("VM", vmUrl), object("volume", volumeUrl)];
const [versions, logs] = [object("job", jobUrl, "Versions"), object("job", jobUrl, "Logs")];
const [pack, machine] = [object("pack", packUrl), clusterObject("machine", machineUrl)];
const [images, catalogue] = [list("Images", "/images"), list("image catalogue", "/images/catalogue")];
const [volumes, backups] = [list("Volumes", "/volumes"), list("Backups", "/backups")];
const [variables, bin] = [list("Variables", "/variables"), unnamed(list("Recycle bin", "/recycle"))];
const [users, tokens] = [clusterList("Users", "/users"), clusterList("Tokens", "/tokens")];
const [scheduling, incidents] = [clusterList("Scheduling", "/scheduling"), clusterList("Incidents", "/incidents")];
const [namespaces, peers] = [clusterList("Namespaces", "/namespaces"), clusterList("Peers", "/peers")];
const alloc = clusterObject("allocation", allocUrl);
const failure =
  (domain: string): Page =>
  (namespace, name) => ({
    text: `the Capacity page${name ? ` of ${domain} ${name}` : ""}`,
    href: `/capacity?${new URLSearchParams({ namespace: namespace || "*", ...(name && { [domain]: name }) })}`,
  });
const node = clusterObject("node", (q) => `/nodes?${new URLSearchParams({ q })}`); // a node's URL needs its ID

export interface Equivalent {
  page: Page;
  button?: string;
}

/**
 * equivalents is keyed by a command's usage, without its namespace. An upper-case word stands for a value. NAME and KIND
 * are the page's operands, and the form behind the button asks for the other values. Brackets enclose optional parts.
 */
export const equivalents: Record<string, Equivalent> = {
  "alloc snapshot delete [NAME]": { page: alloc, button: "Delete" },
  "alloc stop [NAME]": { page: alloc, button: "Replace" },
  "backup adopt [-target TARGET OWNER]": { page: backups, button: "Adopt" },
  "backup list [-target TARGET] [volume/VOLUME]": { page: backups },
  "capacity -rack NAME": { page: failure("rack") },
  "capacity [NAME]": { page: failure("host") },
  "cluster check -node NAME": { page: node, button: "Check host" },
  "delete KIND NAME": { page: resource, button: "Delete" },
  "describe KIND [NAME]": { page: resource },
  "explain [NAME]": { page: job },
  "get KIND [NAME]": { page: resource },
  "history jobs": { page: list("finished jobs", "/history/jobs") },
  "image catalogue": { page: catalogue },
  "image delete [NAME]": { page: images, button: "Delete" },
  "image download [NAME]": { page: catalogue, button: "Download" },
  "image import [IMAGE FILE]": { page: images, button: "Upload" },
  "image list": { page: images },
  "incident list [-all]": { page: incidents },
  "job dispatch [NAME]": { page: job, button: "Dispatch" },
  "job history [NAME]": { page: versions },
  "job logs [NAME]": { page: logs },
  "job revert [NAME]": { page: versions, button: "Revert" },
  "job scale [NAME]": { page: job, button: "Scale" },
  "job start [NAME]": { page: job, button: "Start" },
  "job status [NAME]": { page: job },
  "job stop -purge [NAME]": { page: job, button: "Purge" },
  "job stop [NAME]": { page: job, button: "Stop" },
  "machine clean [NAME]": { page: machine, button: "Clean" },
  "machine delete [NAME]": { page: machine, button: "Delete" },
  "machine list": { page: clusterList("Machines", "/machines") },
  "machine maintenance -off [NAME]": { page: machine, button: "End maintenance" },
  "machine maintenance [NAME]": { page: machine, button: "Maintenance" },
  "machine retry [NAME]": { page: machine, button: "Retry" },
  "machine status [-wait] [NAME]": { page: machine },
  "namespace apply NAME -quota QUOTA": { page: namespaces, button: "Edit" },
  "namespace list": { page: namespaces },
  "node clear [NAME]": { page: node, button: "Clear" },
  "node drain -disable [NAME]": { page: node, button: "Cancel drain" },
  "node drain -monitor [NAME]": { page: node },
  "node eligibility -enable [NAME]": { page: node, button: "Mark eligible" },
  "node list": { page: clusterList("Nodes", "/nodes") },
  "node power [NAME]": { page: clusterList("Power", "/power") },
  "node status [NAME]": { page: node },
  "node wake [NAME]": { page: node, button: "Wake" },
  "operator scheduler set -half-life HOURS": { page: scheduling, button: "Edit" },
  "operator scheduler set -paused=false": { page: scheduling, button: "Edit" },
  "operator snapshot confirm CREDENTIAL": { page: tokens, button: "Confirm" },
  "pack catalogue": { page: clusterList("pack catalogue", "/catalogue") },
  "pack list": { page: list("Packs", "/packs") },
  "pack rollback [NAME]": { page: object("pack", packUrl, "History"), button: "Roll back" },
  "pack start [NAME]": { page: pack, button: "Start" },
  "pack status [NAME]": { page: pack },
  "pack stop [NAME]": { page: pack, button: "Stop" },
  "pack uninstall [NAME]": { page: pack, button: "Uninstall" },
  "pack upgrade [NAME]": { page: object("pack", packUrl, "Values") },
  "peer list": { page: peers },
  "project member add [USER -role ROLE]": { page: project, button: "Add" },
  "project member list": { page: project },
  "recycle delete [NAME]": { page: bin, button: "Delete" },
  "recycle list": { page: bin },
  "recycle restore [NAME]": { page: bin, button: "Restore" },
  "reservation delete [NAME]": { page: scheduling, button: "Delete" },
  "reservation list": { page: scheduling },
  "service list": { page: list("Services", "/services") },
  "status [NAME]": { page: job },
  "stop [NAME]": { page: job, button: "Stop" },
  "user reset [NAME]": { page: users, button: "Reset" },
  "user update NAME -unix IDS": { page: users, button: "Edit" },
  "var delete [NAME]": { page: variables, button: "Delete" },
  "var list": { page: variables },
  "var put [NAME] [KEY=VALUE] [KEY=VALUE]": { page: variables },
  "vm clone [NAME]": { page: vm, button: "Clone" },
  "vm delete [NAME]": { page: vm, button: "Delete" },
  "vm iso eject [NAME]": { page: vm, button: "Eject" },
  "vm list": { page: list("VMs", "/vms") },
  "vm nic set VM NETWORK -security-group GROUP": {
    page: () => ({ text: "the VM's page, under Networks" }), // the VM may not exist yet
    button: "Edit",
  },
  "vm start [NAME]": { page: vm, button: "Start" },
  "vm status [NAME]": { page: vm },
  "volume create [-size SIZE] [-pool POOL] [NAME] [-size SIZE]": { page: volumes, button: "Create" },
  "volume delete [NAME]": { page: volumes, button: "Delete" },
  "volume delete-files [NAME]": { page: volume, button: "Delete files" },
  "volume list": { page: volumes },
  "volume pools": { page: volumes },
  "volume resize [NAME]": { page: volume, button: "Grow" },
  "volume restore [NAME]": { page: bin, button: "Restore" },
  "volume restore NAME NEW_NAME": { page: bin, button: "Restore" },
  "volume snapshot delete [NAME] [SNAPSHOT]": { page: volume, button: "Delete" },
  "volume status [NAME]": { page: volume },
};
