// The layout of blocks and lists in a SpecForm.
import type { ArrayFieldItemTemplateProps, ArrayFieldTemplateProps, ObjectFieldTemplateProps } from "@rjsf/utils";
import { useContext, useEffect, useRef, useState } from "react";
import { inSentence } from "../format";
import { FormContext, Notes, useErrors } from "./context";
import type { Data } from "./data";
import { fieldTitle, isMap, itemTitle, type Field } from "./fields";
import { format, parse } from "./notation";
import type { Schema } from "./schema";

/** maxUnfolded is the number of uncommon fields that are shown without "More settings". */
const maxUnfolded = 4;

/** isSet reports whether a value differs from its default, which stored specs contain. */
function isSet({ type, default: text }: Field, value: unknown): boolean {
  if (Array.isArray(value)) return value.length > 0;
  const [usual] = text?.split(" (") ?? [];
  return value !== undefined && (!usual || value !== format(type as never, parse(type as never, usual)));
}

export function Block({ properties, schema, formData, fieldPathId: { path, $id } }: ObjectFieldTemplateProps<Data>) {
  // The choice is made once, so that a field does not move while the user types.
  const [folded] = useState(() => {
    const rare = Object.entries(schema.properties as Record<string, Schema>)
      .filter(([name, { field, common }]) => !common && !isSet(field!, formData?.[name]))
      .map(([name]) => name);
    return rare.length > maxUnfolded && rare.length < properties.length ? rare : [];
  });
  const hasError = useContext(FormContext).errors.some(
    (error) => path.every((key, i) => key === error.path[i]) && folded.includes(error.path[path.length] as string),
  );
  const more = useRef<HTMLDetailsElement>(null);
  useEffect(() => void (hasError && more.current?.setAttribute("open", "")), [hasError]);
  const fields = (inFold: boolean) => (
    <div className="fields">{properties.filter((p) => folded.includes(p.name) === inFold).map((p) => p.content)}</div>
  );
  const errors = useErrors(path);
  return (
    <div className="stack">
      {path.length > 0 && errors.length > 0 && <Notes id={$id} errors={errors} />}
      {fields(false)}
      {folded.length > 0 && (
        <details ref={more}>
          <summary>More settings ({folded.length})</summary>
          {fields(true)}
        </details>
      )}
    </div>
  );
}

const freeHelp = 'Write a list as ["a", "b"], and quote text that looks like a number.';

export function List({ items, canAdd, onAddClick, schema, fieldPathId: { path, $id } }: ArrayFieldTemplateProps) {
  const field = (schema as Schema).field!;
  const element = useRef<HTMLFieldSetElement>(null);
  const count = useRef(items.length);
  // The button that was pressed may be gone, so move the focus to the new item or to the button that adds one.
  useEffect(() => {
    const [own, added] = [element.current!, items.length > count.current];
    const last = [...own.querySelectorAll(":scope > .item")].at(-1);
    const target = added ? last?.querySelector("input, select, textarea, button") : own.querySelector(":scope > .add");
    if (items.length !== count.current) (target as HTMLElement | null)?.focus();
    count.current = items.length;
  }, [items.length]);
  const nested = field.type === "block";
  const [initial] = useState(items.length);
  const emptied = initial > 0 && items.length === 0 && !nested && !isMap(field);
  const help = [field.help, field.type === "free" && freeHelp, field.default && `Default: ${field.default}.`];
  return (
    <fieldset
      ref={element}
      id={$id}
      className={`list ${nested || isMap(field) ? "wide" : ""}`}
      aria-describedby={`${$id}-notes`}
    >
      <legend>
        {fieldTitle(field)} {field.required && <small>required</small>}
      </legend>
      {items}
      {emptied && (
        <p className="notice warn" role="status">
          An empty list counts as not set. In a rule, a limit or a selector, that can mean "all".
        </p>
      )}
      {canAdd && (
        <button
          type="button"
          className="add"
          aria-label={nested ? undefined : `Add to ${inSentence(fieldTitle(field))}`}
          onClick={onAddClick}
        >
          {nested ? `Add ${inSentence(itemTitle(field))}` : "Add"}
        </button>
      )}
      <Notes id={$id} errors={useErrors(path)} help={help.filter(Boolean).join(" ")} />
    </fieldset>
  );
}

export function Item({ children, schema, index, totalItems, buttonsProps: buttons }: ArrayFieldItemTemplateProps) {
  const { field } = schema as Schema;
  const nested = field?.type === "block";
  const title = !field ? `Entry ${index + 1}` : field.list ? `${itemTitle(field)} ${index + 1}` : itemTitle(field);
  const button = (verb: string, onClick: (event: unknown) => void) => (
    <button type="button" className="small" aria-label={`${verb} ${inSentence(title)}`} onClick={onClick}>
      {verb}
    </button>
  );
  const actions = (
    <div className="row tight end">
      {field && buttons.hasMoveUp && button("Move up", buttons.onMoveUpItem)}
      {!(field?.required && totalItems === 1) && button("Remove", buttons.onRemoveItem)}
    </div>
  );
  return nested ? (
    <div className="item block stack" role="group" aria-label={title}>
      <div className="row">
        {field.list && <b>{title}</b>}
        {actions}
      </div>
      {children}
    </div>
  ) : (
    <div className="item value">
      {children}
      {actions}
    </div>
  );
}
