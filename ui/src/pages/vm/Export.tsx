import { useEffect, useRef, useState } from "react";
import { download, get } from "../../api/streams";
import { Action, Choice, optionsOf, type Form } from "../../components/Action";
import { useProgress } from "../../components/progress";
import { FreezeField } from "./fields";
import { allocOf, unplaced, type VmProps } from "./model";

/** Export downloads a VM or one of its disks. A link cannot carry the token, so the browser buffers the file. */
export function Export({ vm }: VmProps) {
  const { track, report, meter } = useProgress();
  const transfer = useRef<AbortController>(null);
  const save = async (form: Form, signal: AbortSignal) => {
    const [disk, format] = [form("disk"), form("format")];
    const query = { task: vm.task, disk, format, consistent: String(Boolean(form("consistent"))) };
    const response = await get(`/v1/allocs/${allocOf(vm)}/export`, query, signal);
    const total = Number(response.headers.get("Content-Length"));
    let done = 0;
    const counter = new TransformStream<Uint8Array, Uint8Array>({
      transform(chunk, output) {
        report({ step: "downloading", done: (done += chunk.length), total });
        output.enqueue(chunk);
      },
    });
    download(
      `${vm.name}${disk && `-${disk}`}.${format}`,
      await new Response(response.body!.pipeThrough(counter)).blob(),
    );
  };
  const run = (form: Form) => {
    const { signal } = (transfer.current = new AbortController());
    return track("copying the disks", () => save(form, signal)).catch((error: unknown) => {
      if (!signal.aborted) throw error;
    });
  };
  return (
    <Action
      label="Export"
      title={`Export ${vm.name}`}
      need={["storage", vm.namespace]}
      obstacle={unplaced(vm)}
      run={run}
    >
      <Fields vm={vm} transfer={transfer} />
      {meter}
    </Action>
  );
}

function Fields({ vm, transfer }: VmProps & { transfer: { current: AbortController | null } }) {
  const [format, setFormat] = useState("ova");
  useEffect(() => () => transfer.current?.abort(), [transfer]);
  const formats = { ova: "The whole VM, as OVA", qcow2: "One disk, as qcow2", raw: "One disk, raw" };
  return (
    <>
      <Choice
        label="Format"
        name="format"
        options={formats}
        value={format}
        onChange={(e) => setFormat(e.target.value)}
      />
      {format !== "ova" && <Choice label="Disk" name="disk" options={optionsOf(vm.disks.map((d) => d.name))} />}
      <FreezeField vm={vm} />
      <small>
        The browser holds the whole file until it is saved. For large disks, use <code>berth vm export</code>. Closing
        this dialog cancels the export.
      </small>
    </>
  );
}
