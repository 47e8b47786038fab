import { useMutation } from "@tanstack/react-query";
import { Suspense, useState } from "react";
import { useLocation } from "wouter";
import { api, result } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Action, Field } from "../../components/Action";
import { TextDiff } from "../../components/Diff";
import { DraftNotice, useDraft } from "../../components/draft";
import { Card, Page } from "../../components/layout";
import { Editor } from "../../components/lazy";
import { Empty, ErrorBox, Loading } from "../../components/Load";
import { NamespaceChoice, useNamespaceChoice } from "../../components/namespace";
import { resourceUrl } from "../../routes";
import { FieldReference } from "./FieldReference";
import { needOf, toJson, type Kind } from "./kind";

const noProblems: Api<"Problem">[] = [];

function parseSpec(text: string): Record<string, never> {
  let spec: unknown;
  try {
    spec = JSON.parse(text);
  } catch (error) {
    throw new Error(`The spec is not valid JSON: ${(error as Error).message}`);
  }
  if (!spec || typeof spec !== "object" || Array.isArray(spec)) throw new Error("The spec must be a JSON object.");
  return spec as Record<string, never>;
}

export const NewResource = ({ kind }: { kind: Kind }) => (
  <Page title={`New ${kind.name}`}>
    <p className="muted">{kind.description}</p>
    <ResourceEditor kind={kind} />
  </Page>
);

/** ResourceEditor edits the spec of a new or stored resource, and saves it only after showing a dry run. */
export function ResourceEditor({ kind, stored }: { kind: Kind; stored?: Api<"Resource"> }) {
  const [, navigate] = useLocation();
  const draft = useDraft(
    stored ? resourceUrl(stored) : `resources/${kind.name}`,
    toJson((stored ?? { spec: kind.example }).spec),
  );
  const [name, setName] = useState(stored?.name ?? kind.fixed_name);
  const choice = useNamespaceChoice(kind.write_capability);
  const namespace = stored?.namespace ?? choice.namespace;
  const revision = stored?.spec_revision ?? "0";
  const put = (dry_run: boolean) => {
    const scope = kind.scope === "namespace" && { namespace };
    const body = { ...scope, spec: parseSpec(draft.text), check: true, check_revision: revision, dry_run };
    return result(api.PUT("/v1/resources/{kind}/{name}", { params: { path: { kind: kind.name, name } }, body }));
  };
  const inputs = JSON.stringify([draft.text, name, namespace, revision]);
  const review = useMutation({ mutationFn: async (inputs: string) => ({ inputs, ...(await put(true)) }) });
  const reviewed = review.data?.inputs === inputs && review.data;
  const save = async () => {
    const { resource } = await put(false);
    draft.discard();
    navigate(resourceUrl(resource!));
  };
  const need = needOf(kind.write_capability, kind.scope === "per-namespace" ? name : namespace);
  const allowed = useCan()(...need);
  return (
    <div className="columns">
      <Suspense fallback={<Loading />}>
        <Editor label="Spec in JSON" value={draft.text} onChange={draft.set} problems={noProblems} />
      </Suspense>
      <div className="stack">
        {!stored && (
          <div className="tiles">
            <Field
              label={kind.scope === "per-namespace" ? "Namespace" : "Name"}
              value={name}
              readOnly={Boolean(kind.fixed_name)}
              onChange={(e) => setName(e.target.value)}
            />
            {kind.scope === "namespace" && <NamespaceChoice choice={choice} />}
          </div>
        )}
        <div className="row">
          <button
            className={reviewed ? "" : "primary"}
            disabled={!allowed || !name || (kind.scope === "namespace" && !namespace) || review.isPending}
            onClick={() => review.mutate(inputs)}
          >
            Review
          </button>
          <small>
            {allowed
              ? "A review validates the spec, and changes nothing."
              : `Editing requires the ${need[0]} capability.`}
          </small>
        </div>
        <DraftNotice draft={draft} />
        <ErrorBox error={review.variables === inputs && review.error} />
        {reviewed && (
          <Card
            title="Changes"
            actions={!reviewed.unchanged && <Action label="Save" tone="primary" need={need} run={save} />}
          >
            {reviewed.unchanged ? (
              <Empty>The spec is unchanged.</Empty>
            ) : (
              <TextDiff before={stored ? toJson(stored.spec) : ""} after={toJson(reviewed.resource?.spec)} />
            )}
          </Card>
        )}
        <FieldReference message={kind.message} />
      </div>
    </div>
  );
}
