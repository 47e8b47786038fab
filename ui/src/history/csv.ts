import type { Api } from "../api/types";

const figures = [
  "cpu_hours",
  "memory_gib_hours",
  "gpu_hours",
  "storage_gib_hours",
  "address_hours",
  "used_cpu_hours",
  "used_memory_gib_hours",
  "used_gpu_hours",
  "idle_gpu_hours",
  "used_storage_gib_hours",
  "cost",
] as const;

/** inert returns a cell that no spreadsheet evaluates, by the rules of `berth usage -csv`. */
function inert(text = "") {
  const line = text.replace(/[;\p{C}\p{Z}]/gu, " ");
  const safe = /^[ "]*[=+\-@\uff1d\uff0b\uff0d\uff20]/.test(line) ? `'${line}` : line;
  return /[",]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

/** toCsv returns the columns of `berth usage -csv`. */
export function toCsv({ since, until, rows, prices }: Api<"UsageAccounting">) {
  const header = ["since", "until", "project", "project_id", "user", "user_id", "kind", "name", ...figures, "currency"];
  const lines = rows.map((row) => [
    ...[since, until].map((time) => time.replace(/\.\d+/, "")),
    ...[row.namespace, row.namespace_id, row.user?.name, row.user?.id, row.kind, row.name].map((text) => inert(text)),
    ...figures.map((name) => (row[name] as number | undefined)?.toFixed(6) ?? ""),
    inert(prices?.currency),
  ]);
  return [header, ...lines].map((cells) => `${cells.join(",")}\n`).join("");
}
