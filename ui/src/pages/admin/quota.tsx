import type { Api } from "../../api/types";
import { Field, listOf } from "../../components/Action";
import { count, mib, milli, num } from "../../format";

/** amounts are the fields of a quota, with the stored units per unit of the form. */
export const amounts = [
  { key: "cpu_milli", label: "CPU threads", scale: 1000, format: (n?: string) => `${milli(n)} CPU` },
  { key: "memory_mib", label: "Memory (MiB)", scale: 1, format: (n?: string) => `${mib(n)} memory` },
  { key: "disk_mib", label: "Disk (MiB)", scale: 1, format: (n?: string) => `${mib(n)} disk` },
  { key: "storage_mib", label: "Volumes (MiB)", scale: 1, format: (n?: string) => `${mib(n)} of volumes` },
  { key: "allocs", label: "Allocations", scale: 1, format: (n?: string) => `${count(n)} allocations` },
  {
    key: "best_effort_cpu_milli",
    label: "Best-effort CPU",
    scale: 1000,
    format: (n?: string) => `${milli(n)} best-effort CPU`,
  },
  {
    key: "best_effort_memory_mib",
    label: "Best-effort memory (MiB)",
    scale: 1,
    format: (n?: string) => `${mib(n)} best-effort memory`,
  },
] as const;

export const devicesOf = (quota?: Api<"Quota">) =>
  Object.entries(quota?.devices_milli ?? {}).map(([kind, amount]) => `${kind}=${num(amount) / 1000}`);

/** quotaOf reads QuotaFields. It returns undefined if they are all empty. */
export function quotaOf(form: (name: string) => string, stored?: Api<"Quota">) {
  const shown = amounts.map(({ key, scale }) => [key, String(Math.round(Number(form(key)) * scale))] as const);
  const limits = { ...stored, ...Object.fromEntries(shown) };
  const devices = listOf(form("devices")).map((item) => {
    const [, kind, amount] = /^(.+)=(\d+(?:\.\d{1,3})?)$/.exec(item) ?? [];
    if (!kind) throw new Error(`The device quota ${item} is not of the form KIND=COUNT, such as gpu=4.`);
    return [kind, String(Math.round(Number(amount) * 1000))] as const;
  });
  if (devices.length === 0 && !Object.values(limits).some((amount) => Number(amount) > 0)) return undefined;
  return { ...limits, devices_milli: Object.fromEntries(devices) };
}

/** QuotaFields edits a namespace's quota. The names of its fields start with `at`. */
export function QuotaFields({ namespace: n, at = "" }: { namespace?: Api<"Namespace">; at?: string }) {
  const share = n?.default_quota?.share_percent;
  const omitted = share ? `${share}% of the cluster` : "The default quota";
  return (
    <>
      {amounts.map(({ key, label, scale }) => (
        <Field
          key={key}
          label={label}
          name={at + key}
          type="number"
          min={0}
          step={1 / scale}
          placeholder={key.startsWith("best_effort") ? "As for other work" : omitted}
          defaultValue={num(n?.quota?.[key]) / scale || ""}
        />
      ))}
      <Field
        label="Devices"
        name={`${at}devices`}
        placeholder="gpu=4, vf=16"
        defaultValue={devicesOf(n?.quota).join(", ")}
      />
    </>
  );
}
