import { useRef } from "react";
import { Action, Field, type Form } from "../components/Action";
import { NamespaceField } from "../components/namespace";
import { useTransfer } from "../components/transfer";
import { readArchive } from "../oci/archive";
import { push } from "../oci/image";

export function UploadContainerImage() {
  const [input, { run, meter }] = [useRef<HTMLInputElement>(null), useTransfer()];
  const upload = (form: Form) =>
    run(async (transfer) => {
      const [repository, tag = "latest"] = form("name").split(":");
      await push(await readArchive(input.current!.files![0]!), `${form("namespace")}/${repository}`, tag, transfer);
    });
  return (
    <Action
      label="Upload"
      tone="primary"
      title="Upload a container image"
      need={["image-push", "*"]}
      run={upload}
      aborts
    >
      <Field label="File (from docker save, podman save or skopeo copy)" type="file" required ref={input} />
      <Field
        label="Name"
        name="name"
        required
        placeholder="shop:1.0"
        pattern="[a-z0-9][a-z0-9._\-]*(\/[a-z0-9][a-z0-9._\-]*)*(:\w[\w.\-]*)?"
        title="A name in lower case, optionally followed by a colon and a tag"
      />
      <NamespaceField capability="image-push" />
      <small>An existing tag moves to the new image.</small>
      {meter}
    </Action>
  );
}
