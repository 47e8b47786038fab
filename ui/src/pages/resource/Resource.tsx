import type { ComponentType } from "react";
import { Link, useLocation } from "wouter";
import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Card, Facts, Page, Tabs } from "../../components/layout";
import { Load } from "../../components/Load";
import { time } from "../../format";
import { ObjectHistory } from "../../history/ObjectHistory";
import { jobUrl, kindUrl, resourceUrl } from "../../routes";
import { LoadBalancer } from "../balancer/LoadBalancer";
import { Maintenance } from "../fleet/Maintenance";
import { Rebalancing } from "../fleet/Rebalancing";
import { Ceph } from "../volume/Ceph";
import { Replication } from "../volume/Replication";
import { needOf, ResourceStatus, toJson, useKinds, type Kind } from "./kind";
import { Notification } from "./Notification";
import { ResourceEditor } from "./ResourceEditor";

interface Props {
  kind: Kind;
  /** namespace is "-" for a kind with the scope "cluster". */
  namespace: string;
  name: string;
  tab?: string;
}

/** views are the kinds that have a status page of their own. */
const views: Record<string, ComponentType<{ resource: Api<"Resource"> }> | undefined> = {
  ceph: Ceph,
  load_balancer: LoadBalancer,
  maintenance: Maintenance,
  notification: Notification,
  rebalance_policy: Rebalancing,
  replication: Replication,
};

export function Resource({ kind, namespace, name, tab }: Props) {
  const [, navigate] = useLocation();
  const [path, query] = [{ kind: kind.name, name }, kind.scope === "namespace" ? { namespace } : {}];
  const resource = useQuery("get", "/v1/resources/{kind}/{name}", { params: { path, query } });
  const View = views[kind.name];
  const editable = !kind.managed_by;
  const tabs = ["Status", ...(View ? ["Details"] : []), ...(editable ? ["Edit"] : []), "History"];
  const remove = async () => {
    await api.DELETE("/v1/resources/{kind}/{name}", { params: { path, query } });
    navigate(kindUrl(kind.name));
  };
  const actions = (
    <Action
      label="Delete"
      tone="danger"
      title={`Delete ${kind.name} ${name}?`}
      need={needOf(kind.write_capability, namespace)}
      run={remove}
    >
      <p>
        {kind.persistent ? "The resource and all of its data are" : "The resource is"} permanently deleted. This fails
        while a job or another resource uses it.
      </p>
    </Action>
  );
  return (
    <Load query={resource}>
      {(r) => (
        <Page title={r.name} status={<ResourceStatus resource={r} />} actions={editable && !r.delete_time && actions}>
          <Facts
            facts={{
              Kind: <Link href={kindUrl(r.kind)}>{r.kind}</Link>,
              Namespace: r.namespace,
              "Managed by": kind.managed_by,
              Generation: r.generation,
              Created: time(r.create_time),
              "Created by": r.created_by?.name,
              "Changed by": r.modified_by?.name,
              "Deletion requested": time(r.delete_time),
              "Deletion waits for": r.delete_time && r.finalizers.join(", "),
            }}
          />
          <Tabs base={resourceUrl(r)} names={tabs} current={tab} />
          {tab === "edit" && editable ? (
            <ResourceEditor kind={kind} stored={r} />
          ) : tab === "history" ? (
            <ObjectHistory kind={r.kind} namespace={r.namespace} name={r.name} />
          ) : View && !tab ? (
            <View resource={r} />
          ) : (
            <Details resource={r} />
          )}
        </Page>
      )}
    </Load>
  );
}

function Details({ resource: { spec, status, references, used_by } }: { resource: Api<"Resource"> }) {
  const users = used_by.map((user) => {
    const [kind = "", namespace = "", ...name] = user.split("/");
    return { kind, namespace, name: name.join("/") };
  });
  return (
    <div className="columns">
      <Card title="Spec">
        <pre>{toJson(spec)}</pre>
      </Card>
      <div className="stack">
        {status?.details && (
          <Card title="Reported status">
            <pre>{toJson(status.details)}</pre>
          </Card>
        )}
        <References title="Uses" refs={references} empty="The spec refers to no other resource." />
        <References title="Used by" refs={users} empty="No job or resource uses it." />
      </div>
    </div>
  );
}

function References({ title, refs, empty }: { title: string; refs: Api<"ResourceRef">[]; empty: string }) {
  const kinds = useKinds().data?.kinds ?? [];
  const hrefOf = (ref: Api<"ResourceRef">) =>
    ref.kind === "job" ? jobUrl(ref.namespace, ref.name) : kinds.some((k) => k.name === ref.kind) && resourceUrl(ref);
  return (
    <Card title={title}>
      {refs.length === 0 && <small>{empty}</small>}
      {refs.map((ref, i) => {
        const [href, name] = [hrefOf(ref), [ref.namespace, ref.name].filter(Boolean).join("/")];
        return (
          <p key={i}>
            {ref.kind} {href ? <Link href={href}>{name}</Link> : name}
          </p>
        );
      })}
    </Card>
  );
}
