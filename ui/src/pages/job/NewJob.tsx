import { useLayoutEffect, useRef, useState } from "react";
import { useQuery } from "../../api/client";
import { useCan } from "../../auth/session";
import { Field, formOf } from "../../components/Action";
import { Card, Page, Tabs } from "../../components/layout";
import { SpecEditor } from "./SpecEditor";
import { containerSpec, exampleSpec, vmSpec } from "./specs";

export function NewJob({ kind }: { kind?: string }) {
  const [text, setText] = useState(kind ? undefined : exampleSpec);
  return (
    <Page title="New job">
      <Tabs base="/new" names={["Spec", "Container", "VM"]} current={kind} />
      {text ? <SpecEditor source={{ text }} /> : <ShortForm vm={kind === "vm"} onDone={setText} />}
    </Page>
  );
}

function ShortForm({ vm, onDone }: { vm: boolean; onDone: (spec: string) => void }) {
  const form = useRef<HTMLFormElement>(null);
  const [spec, setSpec] = useState("");
  const render = vm ? vmSpec : containerSpec;
  useLayoutEffect(() => setSpec(render(formOf(form.current!))), [render]);
  const enabled = useCan()("cluster-read") && vm;
  const images = useQuery("get", "/v1/images", {}, { enabled }).data?.images.filter((image) => image.newest);
  return (
    <div className="columns">
      <form
        ref={form}
        className="card stack"
        onChange={(event) => setSpec(render(formOf(event.currentTarget)))}
        onSubmit={(event) => {
          event.preventDefault();
          onDone(spec);
        }}
      >
        <Field label="Name" name="name" required autoFocus />
        <Field label="Namespace" name="namespace" placeholder="default" />
        <Field
          label="Image"
          name="image"
          required
          list="images"
          placeholder={vm ? "A cluster image or a URL" : "nginx:1.27"}
        />
        <datalist id="images">{vm && images?.map((image) => <option key={image.name} value={image.name} />)}</datalist>
        <div className="tiles">
          <Field label="CPU (cores, or millicores as 500m)" name="cpu" required defaultValue={vm ? "1" : "500m"} />
          <Field label="Memory" name="memory" required defaultValue={vm ? "1GiB" : "256MiB"} />
          <Field label="GPUs" name="gpus" type="number" min={0} defaultValue={0} />
          {vm ? (
            <Field label="Disk size" name="disk" placeholder="The image's size" />
          ) : (
            <Field label="Instances" name="count" type="number" min={1} required defaultValue={1} />
          )}
        </div>
        {vm ? (
          <Field label="SSH public key" name="key" />
        ) : (
          <Field label="Container port" name="port" type="number" min={1} max={65535} />
        )}
        <button className="primary">Review</button>
      </form>
      <Card title="Resulting spec">
        <pre>{spec}</pre>
      </Card>
    </div>
  );
}
