import { useSearchParams } from "wouter";

const segment = encodeURIComponent;

export const jobUrl = (namespace: string, job: string) => `/jobs/${segment(namespace)}/${segment(job)}`;
export const vmUrl = (namespace: string, name: string) => `/vms/${segment(namespace)}/${segment(name)}`;
export const allocUrl = (id: string) => `/allocs/${segment(id)}`;
export const nodeUrl = (id: string) => `/nodes/${segment(id)}`;
export const machineUrl = (name: string) => `/machines/${segment(name)}`;
export const serviceUrl = (namespace: string, name: string) => `/services/${segment(namespace)}/${segment(name)}`;
export const volumeUrl = (namespace: string, name: string) => `/volumes/${segment(namespace)}/${segment(name)}`;
export const packUrl = (namespace: string, name: string) => `/packs/${segment(namespace)}/${segment(name)}`;
export const projectUrl = (name: string) => `/projects/${segment(name)}`;
export const kindUrl = (kind: string) => `/resources/${segment(kind)}`;
export const resourceUrl = (r: { kind: string; namespace: string; name: string }) =>
  `${kindUrl(r.kind)}/${segment(r.namespace || "-")}/${segment(r.name)}`;
/** ownerUrl links to the resource "KIND/NAME" that owns a job. */
export function ownerUrl(namespace: string, owner: string) {
  const [kind = "", name = ""] = owner.split("/");
  return kind === "vm" ? vmUrl(namespace, name) : resourceUrl({ kind, namespace, name });
}
export const incidentUrl = (id: number | string) => `/incidents/${segment(id)}`;
/** holderUrl links to the incident or the cluster-scoped resource "KIND/NAME" that holds a node. */
export const holderUrl = (owner: string) =>
  owner.startsWith("incident/") ? incidentUrl(owner.slice("incident/".length)) : ownerUrl("", owner);

/** useParam keeps a piece of view state in the URL. A change returns to the first page of a list. */
export function useParam(name: string, fallback = ""): [string, (value: string) => void] {
  const [params, setParams] = useSearchParams();
  const set = (value: string) => {
    const next = new URLSearchParams(params);
    next.delete("page");
    if (value === fallback) next.delete(name);
    else next.set(name, value);
    setParams(next, { replace: name !== "page" });
  };
  return [params.get(name) ?? fallback, set];
}
