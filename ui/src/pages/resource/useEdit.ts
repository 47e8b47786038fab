import { useMemo } from "react";
import type { Api } from "../../api/types";
import { useDraft } from "../../components/draft";
import { useNamespaceChoice } from "../../components/namespace";
import { toData, toSpec, type FieldError } from "../../forms/data";
import { rebase, type Edit } from "../../forms/rebase";
import { resourceUrl } from "../../routes";
import { parseHcl, type Declaration } from "./convert";
import type { Kind } from "./kind";

/** FormError lists the values of a form that cannot be read. */
export class FormError extends Error {
  constructor(readonly errors: FieldError[]) {
    super("Correct the marked fields.");
  }
}

/** useEdit holds the draft of a new or stored resource. */
export function useEdit(kind: Kind, stored?: Api<"Resource">) {
  const original: Edit = { name: stored?.name ?? kind.fixed_name, data: toData(kind.message, stored?.spec ?? {}) };
  // The time keeps a draft from passing to a later resource of the same name.
  const key = stored ? `${resourceUrl(stored)}@${stored.create_time}` : `/${kind.name}`;
  const draft = useDraft(`form${key}`, JSON.stringify(original), rebase);
  const edit = useMemo(() => JSON.parse(draft.text) as Edit, [draft.text]);
  const choice = useNamespaceChoice(kind.write_capability);
  const namespace = kind.scope === "namespace" ? (stored?.namespace ?? choice.namespace) : "";
  const name = kind.scope === "per-namespace" && !stored ? choice.namespace : edit.name;
  const { spec, errors } = toSpec(kind.message, edit.data);
  const inForm: Declaration = { kind: kind.name, namespace, name, spec };
  /** read returns the resource that the user has described, or throws. */
  const read = async (): Promise<Declaration> => {
    if (edit.hcl === undefined) {
      if (errors.length > 0) throw new FormError(errors);
      return inForm;
    }
    const parsed = await parseHcl(kind.name, edit.hcl);
    parsed.namespace ||= namespace;
    if (stored && (parsed.name !== name || parsed.namespace !== namespace))
      throw new Error("The name and the namespace of a resource cannot change.");
    return parsed;
  };
  const change = (next: Partial<Edit>) => draft.set(JSON.stringify({ ...edit, ...next }));
  return { draft, edit, change, choice, inForm, read };
}
