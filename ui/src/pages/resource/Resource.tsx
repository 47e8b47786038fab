import { lazy, Suspense, type ComponentType } from "react";
import { Link, useLocation } from "wouter";
import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Badge, Facts, Page, Tabs, toneOf } from "../../components/layout";
import { Empty, Load, Loading } from "../../components/Load";
import { inSentence, time, titleOf } from "../../format";
import { ObjectHistory } from "../../history/ObjectHistory";
import { kindUrl, ownerUrl, resourceUrl } from "../../routes";
import { LoadBalancer } from "../balancer/LoadBalancer";
import { ClusterCheck } from "../fleet/ClusterCheck";
import { Maintenance } from "../fleet/Maintenance";
import { Rebalancing } from "../fleet/Rebalancing";
import { TimeShare } from "../job/TimeShare";
import { Ceph } from "../volume/Ceph";
import { Replication } from "../volume/Replication";
import { needOf, stateOf, type Kind } from "./kind";
import { Notification } from "./Notification";

// These are large, so they load only on the pages that use them.
const ResourceEditor = lazy(() => import("./ResourceEditor"));
const ResourceDetails = lazy(() => import("./Details"));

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
  cluster_check: ClusterCheck,
  load_balancer: LoadBalancer,
  maintenance: Maintenance,
  notification: Notification,
  rebalance_policy: Rebalancing,
  replication: Replication,
  time_share: TimeShare,
};

/** undeletable returns why the server would refuse to delete a resource, or false. */
function undeletable({ spec, used_by: [user] }: Api<"Resource">) {
  if ((spec as { protected?: boolean } | undefined)?.protected) return "The resource is protected";
  return user !== undefined && `It is used by ${user.replace(/\/+/, " ")}`;
}

export function Resource({ kind, namespace, name, tab }: Props) {
  const [, navigate] = useLocation();
  const [path, query] = [{ kind: kind.name, name }, kind.scope === "namespace" ? { namespace } : {}];
  const resource = useQuery("get", "/v1/resources/{kind}/{name}", { params: { path, query } });
  const View = views[kind.name];
  const editable = !kind.managed_by && !resource.data?.owner;
  const tabs = ["Status", ...(View ? ["Details"] : []), ...(editable ? ["Edit"] : []), "History"];
  const remove = async () => {
    await api.DELETE("/v1/resources/{kind}/{name}", { params: { path, query } });
    navigate(kindUrl(kind.name));
  };
  const actions = (
    <Action
      label="Delete"
      tone="danger"
      title={`Delete ${inSentence(titleOf(kind.name))} ${name}?`}
      need={needOf(kind.write_capability, namespace)}
      obstacle={resource.data && undeletable(resource.data)}
      subject={resource.data?.create_time}
      run={remove}
    >
      <p>{kind.persistent ? "The resource and all of its data are" : "The resource is"} permanently deleted.</p>
    </Action>
  );
  return (
    <Load query={resource}>
      {(r) => (
        <Page
          title={kind.fixed_name ? titleOf(kind.name) : r.name}
          status={<Badge status={stateOf(r)} />}
          actions={editable && !r.delete_time && actions}
        >
          {r.status?.reason && <p className={`notice ${toneOf(stateOf(r))}`}>{r.status.reason}</p>}
          <Facts
            facts={{
              Kind: <Link href={kindUrl(r.kind)}>{titleOf(r.kind)}</Link>,
              Namespace: r.namespace,
              "Managed by": r.owner ? <Link href={ownerUrl(r.namespace, r.owner)}>{r.owner}</Link> : kind.managed_by,
              Generation: r.generation,
              Created: time(r.create_time),
              "Created by": r.created_by?.name,
              "Changed by": r.modified_by?.name,
              "Deletion requested": time(r.delete_time),
              "Deletion waits for": r.delete_time && r.finalizers.join(", "),
            }}
          />
          <Tabs base={resourceUrl(r)} names={tabs} current={tab} />
          <Suspense fallback={<Loading />}>
            {tab === "edit" && editable ? (
              <ResourceEditor key={r.create_time} kind={kind} stored={r} />
            ) : tab === "history" ? (
              <ObjectHistory kind={r.kind} namespace={r.namespace} name={r.name} />
            ) : View && !tab ? (
              <View resource={r} />
            ) : (
              <ResourceDetails kind={kind} resource={r} />
            )}
          </Suspense>
        </Page>
      )}
    </Load>
  );
}

export const NewResource = ({ kind }: { kind: Kind }) => (
  <Page title={`New ${inSentence(titleOf(kind.name))}`}>
    <p className="muted">{kind.description}</p>
    {kind.managed_by ? (
      <Empty>Create one with {kind.managed_by}.</Empty>
    ) : (
      <Suspense fallback={<Loading />}>
        <ResourceEditor kind={kind} />
      </Suspense>
    )}
  </Page>
);
