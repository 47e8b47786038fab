import { useMutation } from "@tanstack/react-query";
import { api, result } from "../../api/client";
import { encode } from "../../api/streams";
import type { Api } from "../../api/types";
import { Field } from "../../components/Action";
import { ErrorBox } from "../../components/Load";

/** maxSize is pack.MaxSize. */
const maxSize = 1 << 20;

/** belongs selects the files that pack.Load does. A user's own values, which may be secret, are not uploaded. */
function belongs(name: string): boolean {
  if (name.split("/").some((part) => part.startsWith("."))) return false;
  if (name.includes("/")) return name.startsWith("files/");
  return ["README.md", "example.vars.hcl"].includes(name) || (name.endsWith(".hcl") && !name.includes(".vars."));
}

/** contentOf converts the line breaks of HCL files and scripts that were written on Windows. */
async function contentOf(file: File): Promise<Uint8Array> {
  const text = await file.text();
  const convert = (/\.(hcl|sh)$/.test(file.name) || text.startsWith("#!")) && /^[^\n]*\r\n/.test(text);
  return convert ? new TextEncoder().encode(text.replaceAll("\r\n", "\n")) : new Uint8Array(await file.arrayBuffer());
}

async function inspect(chosen: File[]): Promise<{ files: Api<"PackFile">[]; info: Api<"PackInfo"> }> {
  const files = [];
  let size = 0;
  for (const file of chosen) {
    const name = file.webkitRelativePath.replace(/^[^/]*\//, "");
    if (!belongs(name)) continue;
    if ((size += file.size) > maxSize) throw new Error("The pack has more than 1 MiB. Put large files in an image.");
    files.push({ name, data: encode(await contentOf(file)) });
  }
  return { files, info: await result(api.POST("/v1/pack-inspections", { body: { files } })) };
}

/** usePackDirectory returns a field that selects a pack's directory, and the pack in it. */
export function usePackDirectory(label: string) {
  const { data, error, mutate, reset } = useMutation({ mutationFn: inspect });
  const field = (
    <div className="stack">
      <Field
        label={label}
        type="file"
        {...{ webkitdirectory: "" }}
        onChange={({ target: { files } }) => (files?.length ? mutate([...files]) : reset())}
      />
      <ErrorBox error={error} />
    </div>
  );
  return { pack: data, field };
}
