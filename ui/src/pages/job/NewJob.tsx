import { useLayoutEffect, useRef, useState } from "react";
import { Choice, Field, formOf, optionsOf } from "../../components/Action";
import { useDraft, type Draft } from "../../components/draft";
import { Card, Page, Tabs } from "../../components/layout";
import { Load } from "../../components/Load";
import { useNamespaceChoice, type Namespaces } from "../../components/namespace";
import { SpecEditor } from "./SpecEditor";
import { containerSpec, exampleSpec } from "./specs";

export function NewJob({ kind }: { kind?: string }) {
  const choice = useNamespaceChoice("submit");
  return (
    <Page title="New job">
      <Tabs base="/new" names={["Spec", "Container", "VM"]} current={kind} />
      <Load query={choice.query}>
        {() => (kind ? <Guided choice={choice} /> : <FromExample namespace={choice.namespace} />)}
      </Load>
    </Page>
  );
}

const FromExample = ({ namespace }: { namespace: string }) => (
  <SpecEditor draft={useDraft("new", exampleSpec(namespace))} />
);

/** Guided shows a short form, and then an editor with its spec. Discarding that draft returns to the form. */
function Guided({ choice }: { choice: Namespaces }) {
  const draft = useDraft("new/container", "\n");
  const fields = useDraft("form/container", "");
  return draft.edited ? <SpecEditor draft={draft} /> : <ShortForm choice={choice} fields={fields} onDone={draft.set} />;
}

/** ShortForm keeps its values in `fields` as a query string. */
function ShortForm({ choice, fields, onDone }: { choice: Namespaces; fields: Draft; onDone: (spec: string) => void }) {
  const form = useRef<HTMLFormElement>(null);
  const [spec, setSpec] = useState("");
  const [restored] = useState(fields.text);
  useLayoutEffect(() => {
    for (const [name, value] of new URLSearchParams(restored)) {
      const input = form.current!.elements.namedItem(name);
      const offered = input instanceof HTMLSelectElement && [...input.options].some((o) => o.value === value);
      if (input instanceof HTMLInputElement || offered) input.value = value;
    }
    setSpec(containerSpec(formOf(form.current!)));
  }, [restored]);
  return (
    <div className="columns">
      <form
        ref={form}
        className="card stack"
        onChange={({ currentTarget }) => {
          setSpec(containerSpec(formOf(currentTarget)));
          fields.set(new URLSearchParams([...new FormData(currentTarget)] as string[][]).toString());
        }}
        onSubmit={(event) => {
          event.preventDefault();
          onDone(spec);
        }}
      >
        <Field label="Name" name="name" required autoFocus />
        <Choice
          label="Namespace"
          name="namespace"
          required
          options={optionsOf(choice.usable)}
          defaultValue={choice.namespace}
        />
        <Field label="Image" name="image" required placeholder="nginx:1.27" />
        <div className="tiles">
          <Field label="CPU (cores, or millicores as 500m)" name="cpu" required defaultValue="500m" />
          <Field label="Memory" name="memory" required defaultValue="256MiB" />
          <Field label="GPUs" name="gpus" type="number" min={0} defaultValue={0} />
          <Field label="Instances" name="count" type="number" min={1} required defaultValue={1} />
        </div>
        <Field label="Container port" name="port" type="number" min={1} max={65535} />
        <button className="primary">Review</button>
      </form>
      <Card title="Resulting spec">
        <pre>{spec}</pre>
      </Card>
    </div>
  );
}
