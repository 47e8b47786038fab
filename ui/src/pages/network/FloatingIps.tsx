import { Link } from "wouter";
import type { Api } from "../../api/types";
import { Table } from "../../components/Table";
import { resourceUrl } from "../../routes";
import { stateOf } from "../resource/kind";
import { field, strings } from "./layout";

type Resource = Api<"Resource">;

const warning = " (warning)";

function targetsOf(ip: Resource) {
  const forwards = (field(ip.spec, "forwards") ?? []) as { port: string; target: string }[];
  return [...strings(ip.spec, "target"), ...forwards.map((f) => `${f.port} to ${f.target}`)].join(", ");
}

/** problemsOf returns why a floating IP is not ready, or why its targets receive nothing. */
function problemsOf(ip: Resource) {
  const targets = (field(ip.status?.details, "targets") ?? {}) as Record<string, string>;
  const warnings = Object.entries(targets)
    .filter(([key]) => key.endsWith(warning))
    .map(([key, text]) => `${key.slice(0, -warning.length)} ${text}`);
  return [ip.status?.reason, ...warnings].filter(Boolean).join("; ");
}

export function FloatingIps({ rows }: { rows: Resource[] }) {
  return (
    <Table
      rows={rows}
      id={(ip) => ip.name}
      empty="No floating IPs."
      columns={{
        "Floating IP": (ip) => <Link href={resourceUrl(ip)}>{ip.name}</Link>,
        Address: (ip) => ["address", "router"].flatMap((name) => strings(ip.status?.details, name)).join(" of "),
        Targets: targetsOf,
        State: stateOf,
        Problems: problemsOf,
      }}
    />
  );
}
