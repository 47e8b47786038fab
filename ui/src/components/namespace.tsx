import { useContext, useState } from "react";
import { useQuery } from "../api/client";
import { CallerContext, clusterCapabilities, soleProject, useCan } from "../auth/session";
import { Choice, optionsOf } from "./Action";
import { useNamespace } from "./lists";

/**
 * useNamespaceChoice holds the namespace of a form, which is one in which the user has a capability. That is the
 * current project, or without one "default" or the user's only project. It is empty if the user must choose.
 */
export function useNamespaceChoice(capability: string) {
  const [can, listed] = [useCan(), useNamespace()];
  const [chosen, choose] = useState("");
  const query = useQuery("get", "/v1/namespaces", { params: { query: { page_size: 10_000 } } });
  const allowed = (name: string) =>
    clusterCapabilities.includes(capability) ? can(capability) : can(capability, name);
  // Until the list has loaded, use the names that are known without it.
  const caller = useContext(CallerContext);
  const rules = caller?.permissions?.namespaces ?? [];
  const known = [listed, "default", ...rules.map((rule) => rule.name)].filter((name) => !name.endsWith("*"));
  const usable = (query.data?.namespaces.map((n) => n.name) ?? [...new Set(known)]).filter(allowed);
  const usual = ["default", caller?.projects.length ? soleProject(caller) : usable[0]];
  const candidates = chosen ? [chosen] : listed === "*" ? usual : [listed];
  const namespace = candidates.find((name) => name && usable.includes(name)) ?? "";
  return { namespace, usable, choose, query };
}

export type Namespaces = ReturnType<typeof useNamespaceChoice>;

export const NamespaceChoice = ({ choice: { namespace, usable, choose } }: { choice: Namespaces }) => (
  <Choice
    label="Namespace"
    name="namespace"
    required
    options={{ ...(!namespace && { "": "Choose…" }), ...optionsOf(usable) }}
    value={namespace}
    onChange={(e) => choose(e.target.value)}
  />
);

/** NamespaceField is the field "namespace" of a form whose other fields do not depend on it. */
export const NamespaceField = ({ capability }: { capability: string }) => (
  <NamespaceChoice choice={useNamespaceChoice(capability)} />
);

interface WorkloadDefaults {
  network?: string;
  security_groups?: string[];
  backup?: { target: string; schedule?: string };
}

/** useWorkloadDefaults returns what the namespace's new workloads get. It is empty until that has loaded. */
export function useWorkloadDefaults(namespace: string): WorkloadDefaults {
  const params = { path: { kind: "workload_defaults" }, query: { namespace } };
  return useQuery("get", "/v1/resources/{kind}", { params }).data?.resources[0]?.spec ?? {};
}
