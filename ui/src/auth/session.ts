import { createContext, useContext } from "react";
import type { Api } from "../api/types";

export const CallerContext = createContext<Api<"Caller"> | undefined>(undefined);

/** Need is a capability, and for a namespace capability its namespace ("*": any). */
export type Need = readonly [capability: string, namespace?: string];

export const clusterCapabilities = "cluster-read cluster-write node-write image-write schedule backup admin".split(" ");
export const namespaceCapabilities =
  "read logs files submit lifecycle storage exec console host-mount privileged secret-read secret-write network image-pull image-push members".split(
    " ",
  );

/**
 * soleProject returns the caller's project, if the caller has access to no other namespace. Any owner can add a
 * user to a project, so the console must not prefer a project to another namespace.
 */
export function soleProject(caller: Api<"Caller"> | undefined): string | undefined {
  const [project, ...others] = caller?.projects ?? [];
  const rules = caller?.permissions?.namespaces ?? [];
  return others.length === 0 && rules.every((rule) => rule.name === project) ? project : undefined;
}

const matches = (pattern: string, namespace: string) =>
  namespace === "*" || (pattern.endsWith("*") ? namespace.startsWith(pattern.slice(0, -1)) : pattern === namespace);

/** useCan reports whether the user holds a capability. It only shapes the page: the server decides. */
export function useCan(): (...need: Need) => boolean {
  const caller = useContext(CallerContext);
  return (capability, namespace) => {
    if (caller?.kind === "anonymous") return caller.mode !== "enforce";
    const { cluster = [], namespaces = [] } = caller?.permissions ?? {};
    return (
      cluster.includes("admin") ||
      (namespace === undefined
        ? cluster.includes(capability)
        : namespaces.some((rule) => matches(rule.name, namespace) && rule.capabilities.includes(capability)))
    );
  };
}

/** seesCluster reports whether the user can read the cluster and every namespace. Only the pattern "*" matches "". */
export const seesCluster = (can: ReturnType<typeof useCan>) => can("cluster-read") && can("read", "");
