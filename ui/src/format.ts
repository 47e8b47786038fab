import type { Api } from "./api/types";

type Numeric = number | string | undefined; // the API sends 64-bit numbers as strings

export const num = (n: Numeric) => Number(n ?? 0);

export const count = (n: Numeric) => num(n).toLocaleString("en", { maximumFractionDigits: 2 });

export const milli = (n: Numeric) => (num(n) / 1000).toLocaleString("en", { maximumFractionDigits: 3 });

export const plural = (n: number, noun: string) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

export function bytes(n: Numeric): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const exponent = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, num(n))) / 10));
  return `${(num(n) / 1024 ** exponent).toLocaleString("en", { maximumFractionDigits: 1 })} ${units[exponent]}`;
}

export const mib = (n: Numeric) => bytes(num(n) * 2 ** 20);

export const ratio = (used: Numeric, total: Numeric) => (num(total) > 0 ? num(used) / num(total) : 0);

export const percent = (fraction: number) => `${Math.round(fraction * 100)}%`;

export const money = (n: number) => n.toLocaleString("en", { minimumFractionDigits: 2, maximumFractionDigits: 2 });

/** time formats a time with no-break spaces, so that table cells do not wrap it. */
export const time = (t: string | undefined) =>
  t
    ? new Date(t).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" }).replaceAll(" ", "\u00a0")
    : "";

/** isTime reports whether a text is a time in UTC, as the API writes it. */
export const isTime = (text: string) => /^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(text);

/** instant returns a time in milliseconds since the epoch, or 0 if it is absent. */
export const instant = (t: string | undefined) => (t ? Date.parse(t) : 0);

/** seconds parses a duration of the API, such as "1.5s". */
export const seconds = (d: string | undefined) => parseFloat(d ?? "0");

export function duration(d: string | undefined): string {
  const s = seconds(d);
  if (s < 1) return `${count(s * 1000)} ms`;
  return s < 60 ? `${count(s)} s` : s < 3600 ? `${Math.round(s / 60)} min` : `${count(s / 3600)} h`;
}

/** age formats the time since t. */
export function age(t: string): string {
  const minutes = Math.max(0, Math.floor((Date.now() - instant(t)) / 60_000));
  const hours = Math.floor(minutes / 60);
  return `${hours < 1 ? `${minutes} min` : hours < 48 ? `${hours} h` : `${Math.floor(hours / 24)} days`} ago`;
}

export const hostPort = (host: string, port: number | string) => `${host.includes(":") ? `[${host}]` : host}:${port}`;

export const shortId = (id: string) => id.slice(0, 8);

export const allocName = (a: { job: string; group: string; index: number }) => `${a.job}.${a.group}[${a.index}]`;

export const sum = <T>(items: T[], value: (item: T) => Numeric) => items.reduce((n, item) => n + num(value(item)), 0);

export type Totals = Api<"ResourceTotals">;

/** resources are the fields of ResourceTotals. */
export const resources = [
  { key: "cpu_milli", name: "CPU", format: milli, unit: "threads" },
  { key: "memory_mib", name: "Memory", format: mib, unit: "" },
  { key: "gpu_milli", name: "GPUs", format: milli, unit: "" },
  { key: "vf_milli", name: "VFs", format: milli, unit: "" },
] as const;

const acronyms = new Map(
  `ACME API ARP ASN BGP CA CIDR CPU CSI DHCP DNS DNS64 DPD ESP GiB GPU HTTP ID IKE IO IOPS IP IPv4 IPv6 ISO LUN LVM MAC
  MIG MTU NAT NAT64 NUMA OOM OS OSD OVN PID QoS RBD RDMA RFC2136 S3 SBOM SMT SNAT SSH TCP TLS TPM TTL UDP URL VFIO VLAN
  VM VNI VPN WWID`
    .split(/\s+/)
    .flatMap((word) => [word, `${word}s`])
    .map((word) => [word.toLowerCase(), word]),
);

/** titleOf returns the name of a kind or a field as a heading: "dns_zone" is "DNS zone". */
export function titleOf(name: string): string {
  const text = name.replace(/[a-z0-9]+/g, (word) => acronyms.get(word) ?? word).replaceAll("_", " ");
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** inSentence undoes the capital letter of a heading, unless that starts with an acronym or a name. */
export const inSentence = (title: string) =>
  title.replace(/^(?!Ceph)[A-Z](?=[a-z]+\b)/, (letter) => letter.toLowerCase());

const backupOrigins: Record<string, string> = { project: " (the project's policy)", vm: " (with its VM)" };

/** backupSchedule describes the backup policy that applies to data, and its origin. */
export function backupSchedule(policy?: { schedule: string; target: string }, origin = "") {
  const from = backupOrigins[origin] ?? "";
  if (policy?.schedule) return `${policy.schedule} (UTC), to target ${policy.target}${from}`;
  return origin === "" || (origin === "vm" && !policy) ? "None" : `Only on demand${from}`;
}
