// Fields that the creation form shares with the dialogs of a VM's page.
import { useState, type ComponentProps } from "react";
import { useQuery } from "../../api/client";
import {
  Action,
  Caution,
  Checks,
  Choice,
  Field,
  listOf,
  optionsOf,
  type ActionProps,
  type Form,
} from "../../components/Action";
import { num } from "../../format";
import { describeSize, edit, fromGib, type Edit, type SourceProps, type VmInfo, type VmProps } from "./model";

export const page_size = 10_000;

/** useResources returns the resources of a kind that are not being deleted. */
export function useResources(kind: string, namespace: string) {
  const { data } = useQuery("get", "/v1/resources/{kind}", {
    params: { path: { kind }, query: { namespace, page_size } },
  });
  return data?.resources.filter((r) => !r.delete_time) ?? [];
}

/** useRouters returns a namespace's routers that are not being deleted, or undefined until they have loaded. */
export const useRouters = (namespace: string) =>
  useQuery("get", "/v1/resources/{kind}", {
    params: { path: { kind: "router" }, query: { namespace, page_size } },
  }).data?.resources.filter((r) => !r.delete_time);

export const useNames = (kind: string, namespace: string) => useResources(kind, namespace).map((r) => r.name);

/** useImages returns the names of the disk images, of the templates among them, and of the ISOs that a namespace can use. */
export function useImages(namespace: string) {
  const { data } = useQuery("get", "/v1/images", { params: { query: { namespace, page_size } } });
  const newest = data?.images.filter((i) => i.newest && !i.expire_time) ?? [];
  const own = new Set(newest.filter((i) => i.namespace).map((i) => i.name));
  const visible = newest.filter((i) => (i.namespace || !own.has(i.name)) && i.disk_of.length === 0);
  return {
    disks: visible.filter((i) => i.format !== "iso" && i.format !== "file").map((i) => i.name),
    templates: visible.filter((i) => i.template).map((i) => i.name),
    isos: visible.filter((i) => i.format === "iso").map((i) => i.name),
  };
}

export const NameField = (props: Partial<ComponentProps<typeof Field>>) => (
  <Field label="Name" name="name" required {...props} />
);

export const FreezeField = ({ vm, snapshot }: SourceProps) =>
  vm.state === "running" &&
  !snapshot && <Field label="Freeze the file systems (needs the guest agent)" name="consistent" type="checkbox" />;

export const GibField = (props: {
  label: string;
  name: string;
  placeholder?: string;
  required?: boolean;
  min?: number;
  defaultValue?: number;
}) => <Field type="number" min={0} step="any" {...props} />;

/** custom cannot be the name of a size. */
const custom = "(custom)";

/** SizeFields offers the named sizes and a custom one. Without a VM or an initial size, it also offers the default. */
export function SizeFields({ vm, initial }: { vm?: VmInfo; initial?: string }) {
  const sizes = useQuery("get", "/v1/vm-sizes").data?.sizes ?? [];
  const first = vm ? vm.size || custom : (initial ?? "");
  const [size, setSize] = useState(first);
  const options = {
    ...(first !== custom && { [first]: first || "Default for the image" }),
    ...Object.fromEntries(sizes.map((s) => [s.name, `${s.name} (${describeSize(s.size!)})`])),
    [custom]: "Custom",
  };
  return (
    <div className="tiles">
      <Choice label="Size" name="size" options={options} value={size} onChange={(e) => setSize(e.target.value)} />
      {size === custom && (
        <>
          <Field label="vCPUs" name="cpus" type="number" min={1} max={1024} required defaultValue={vm?.cpus ?? 1} />
          <Field
            label="Memory (MiB)"
            name="memory"
            type="number"
            min={1}
            required
            defaultValue={vm?.memory_mib ?? 1024}
          />
        </>
      )}
    </div>
  );
}

/** sizeFrom returns the values of SizeFields that differ from the VM's. */
export function sizeFrom(form: Form, vm?: VmInfo) {
  if (form("size") !== custom) return { size: form("size") === (vm?.size ?? "") ? undefined : form("size") };
  const [cpus, memory] = [Number(form("cpus")), Number(form("memory"))];
  return {
    cpus: cpus === vm?.cpus ? undefined : cpus,
    memory_mib: memory === num(vm?.memory_mib) ? undefined : String(memory),
  };
}

export function PoolField({ label = "Pool", name, fallback }: { label?: string; name: string; fallback: string }) {
  const { data } = useQuery("get", "/v1/storage-pools");
  return (
    <Choice label={label} name={name} options={{ "": fallback, ...optionsOf(data?.pools.map((p) => p.name) ?? []) }} />
  );
}

export const BusField = ({ at = "" }: { at?: string }) => (
  <Choice label="Bus" name={`${at}bus`} options={{ "": "Default", ...optionsOf(["virtio", "scsi", "sata", "nvme"]) }} />
);

/** DiskFields describes a new data disk. The names of its fields start with `at`. */
export const DiskFields = ({ at = "" }: { at?: string }) => (
  <>
    <div className="tiles">
      <NameField label="Disk name" name={`${at}name`} pattern="(?!root$).*" title="root is the name of the root disk" />
      <GibField label="Disk size (GiB)" name={`${at}size`} required />
      <PoolField name={`${at}pool`} fallback="That of the root disk" />
      <BusField at={at} />
    </div>
    <Field label="Encrypt the disk" name={`${at}encrypted`} type="checkbox" />
  </>
);

export const diskFrom = (form: Form, at = "") => ({
  name: form(`${at}name`),
  size_mib: fromGib(form(`${at}size`)),
  pool: form(`${at}pool`),
  bus: form(`${at}bus`),
  encrypted: Boolean(form(`${at}encrypted`)),
});

interface NetworkProps {
  namespace: string;
  networks: string[];
  at?: string;
  current?: { addresses?: string[]; mac?: string; security_groups?: string[] };
}

/** NetworkFields describes a connection to one of `networks`, by default the first. The names of its fields start with `at`. */
export const NetworkFields = ({ namespace, networks, at = "", current }: NetworkProps) => (
  <>
    <div className="tiles">
      <Choice label="Network" name={`${at}network`} required options={optionsOf(networks)} />
      <Field
        label="Fixed addresses"
        name={`${at}addresses`}
        placeholder="Automatic"
        defaultValue={current?.addresses?.join(", ")}
      />
      <Field label="Fixed MAC address" name={`${at}mac`} placeholder="Automatic" defaultValue={current?.mac} />
    </div>
    <Checks
      legend="Security groups"
      name={`${at}groups`}
      values={useNames("security_group", namespace)}
      checked={current?.security_groups}
      empty="The namespace has no security groups."
    />
    <small>Without security groups, the VM accepts connections only from the same network.</small>
  </>
);

export const networkFrom = (form: Form, at = "") => ({
  name: form(`${at}network`),
  addresses: listOf(form(`${at}addresses`)),
  mac: form(`${at}mac`).trim(),
  security_groups: form.all(`${at}groups`),
});

type EditProps = VmProps &
  Omit<ActionProps, "run" | "need"> & { need?: ActionProps["need"]; change: (form: Form) => Edit };

/** EditAction changes a VM's definition. If a dry run predicts a restart or a loss, the user must confirm it. */
export function EditAction({ vm, change, need = ["submit", vm.namespace], ...action }: EditProps) {
  const run = async (form: Form, accepted: string[]) => {
    const request = change(form);
    const plan = await edit(vm, { ...request, dry_run: true });
    const warnings = [
      ...(plan.restarts && !plan.warnings.some((w) => w.includes("restarts")) ? ["This change restarts the VM."] : []),
      ...(vm.name !== vm.job ? [`This changes job ${vm.job}, and can affect every VM of its group ${vm.group}.`] : []),
      ...plan.warnings,
    ];
    if (plan.unchanged) return;
    if (warnings.some((warning) => !accepted.includes(warning))) return new Caution(warnings);
    return edit(vm, { ...request, allow_restart: plan.restarts });
  };
  return <Action {...action} need={need} run={run} />;
}
