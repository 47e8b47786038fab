import { Link } from "wouter";
import type { Api } from "../../api/types";
import { Card } from "../../components/layout";
import { Load } from "../../components/Load";
import { Report } from "../../components/Properties";
import { titleOf } from "../../format";
import { SpecView } from "../../forms/SpecView";
import { jobUrl, resourceUrl, useParam } from "../../routes";
import { useHcl } from "./convert";
import { useKinds, type Kind } from "./kind";

/** Details shows a resource of any kind. */
export default function Details({ kind, resource }: { kind: Kind; resource: Api<"Resource"> }) {
  const { spec = {}, status, references, used_by } = resource;
  const [view, setView] = useParam("view");
  const hcl = useHcl(resource, view === "hcl");
  const users = used_by.map((user) => {
    const [kind = "", namespace = "", ...name] = user.split("/");
    return { kind, namespace, name: name.join("/") };
  });
  const toggle = (
    <button aria-pressed={view === "hcl"} onClick={() => setView(view ? "" : "hcl")}>
      HCL
    </button>
  );
  return (
    <div className="columns">
      <Card title="Settings" actions={toggle}>
        {view === "hcl" ? (
          <Load query={hcl}>{(text) => <pre tabIndex={0}>{text}</pre>}</Load>
        ) : (
          <SpecView message={kind.message} spec={spec} references={references} />
        )}
      </Card>
      <div className="stack">
        {status?.details && Object.keys(status.details).length > 0 && (
          <Card title="Reported status">
            <Report message={status.details} />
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
            {titleOf(ref.kind)} {href ? <Link href={href}>{name}</Link> : name}
          </p>
        );
      })}
    </Card>
  );
}
