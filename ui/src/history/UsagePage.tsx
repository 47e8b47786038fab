import { useMutation } from "@tanstack/react-query";
import { Link } from "wouter";
import { api, polled, result, useQuery } from "../api/client";
import { download } from "../api/streams";
import type { Api } from "../api/types";
import { useCan } from "../auth/session";
import { Facts, Page } from "../components/layout";
import { listOptions, useNamespace } from "../components/lists";
import { ErrorBox, Load } from "../components/Load";
import { byIndex, Table } from "../components/Table";
import { count, money, percent, time } from "../format";
import { kindUrl, useParam } from "../routes";
import { toCsv } from "./csv";
import { Extent, Period, projectName, TextFilter, usePeriod, userName } from "./parts";

type Report = Api<"UsageAccounting">;
type Row = Api<"UsageRow">;

const [shownRows, maxRows] = [200, 100_000];

export function UsagePage() {
  const [[by, setBy], [user], [idle, setIdle]] = [useParam("by", "project"), useParam("user"), useParam("idle")];
  const selected = { namespace: useNamespace(), by, user, idle_gpus: idle !== "", ...usePeriod() };
  const params = { query: { ...selected, limit: shownRows } };
  const query = useQuery("get", "/v1/usage", { params }, { ...listOptions, ...polled(60_000) });
  const save = useMutation({
    mutationFn: async () => {
      const report = await result(api.GET("/v1/usage", { params: { query: { ...selected, limit: maxRows } } }));
      if (report.omitted_rows > 0) throw new Error(`The report has over ${count(maxRows)} rows. Narrow it down.`);
      download("usage.csv", new Blob([toCsv(report)], { type: "text/csv" }));
    },
  });
  const actions = (
    <>
      {useCan()("cluster-write") && <Link href={kindUrl("prices")}>Prices</Link>}
      <button disabled={save.isPending} onClick={() => save.mutate()}>
        Download CSV
      </button>
    </>
  );
  return (
    <Page title="Usage" actions={actions}>
      <div className="row">
        {["project", "user", "job"].map((name) => (
          <button key={name} aria-pressed={name === by} onClick={() => setBy(name)}>
            By {name}
          </button>
        ))}
        <TextFilter param="user" label="User or token" />
        <Period />
        <button aria-pressed={idle !== ""} onClick={() => setIdle(idle ? "" : "1")}>
          Only idle GPUs
        </button>
      </div>
      <ErrorBox error={save.error} />
      <Load query={query}>{(report) => <Figures report={report} {...selected} />}</Load>
    </Page>
  );
}

const hours = (n: number) => (n > 0 && n < 0.005 ? "< 0.01" : count(n >= 100 ? Math.round(n) : n));

const optionalHours = (n?: number) => (n === undefined ? "" : hours(n));

/** share formats a measurement, which may be absent. */
const share = (part: number | undefined, whole: number) => (part === undefined || !whole ? "" : percent(part / whole));

const idleShare = (r: Row) => share(r.idle_gpu_hours, r.idle_gpu_hours + r.used_gpu_hours);

function Figures({ report, by, since, idle_gpus }: { report: Report; by: string; since?: string; idle_gpus: boolean }) {
  const { rows, total, prices, extent, omitted_rows } = report;
  if (!total) return null;
  const figures: Record<string, [value: (r: Row) => number, format: (n: number) => string, shown: unknown]> = {
    "GPU-hours": [(r) => r.gpu_hours, hours, total.gpu_hours],
    "CPU-hours": [(r) => r.cpu_hours, hours, true],
    "Memory GiB-hours": [(r) => r.memory_gib_hours, hours, true],
    "Storage GiB-hours": [(r) => r.storage_gib_hours, hours, total.storage_gib_hours],
    "Address-hours": [(r) => r.address_hours, hours, total.address_hours],
    [prices?.currency ? `Cost (${prices.currency})` : "Cost"]: [(r) => r.cost, money, prices],
  };
  const shown = Object.entries(figures).filter(([, [, , shown]]) => shown);
  const measured: Record<string, [name: string, cell: (r: Row) => string] | undefined> = {
    "GPU-hours": ["GPUs idle", idleShare],
    "CPU-hours": ["CPU used", (r) => share(r.used_cpu_hours, r.cpu_hours)],
    "Memory GiB-hours": ["Memory used", (r) => share(r.used_memory_gib_hours, r.memory_gib_hours)],
    "Storage GiB-hours": ["Used in volumes", (r) => optionalHours(r.used_storage_gib_hours)],
  };
  const cells = shown.flatMap(([name, [value, format]]) => {
    const cell: [string, (r: Row) => string] = [name, (r) => format(value(r))];
    return measured[name] ? [cell, measured[name]] : [cell];
  });
  return (
    <>
      <Extent extent={extent} since={since} />
      <Facts
        facts={{
          Period: `${time(report.since)} to ${time(report.until)}`,
          ...Object.fromEntries(cells.map(([name, cell]) => [name, cell(total)])),
        }}
      />
      <div className="card stack">
        <Table
          rows={rows}
          id={byIndex}
          empty={idle_gpus ? "No measured GPU was idle." : "No resources were allocated in this period."}
          sortBy={{
            ...Object.fromEntries(
              cells.map(([name, cell]) => [name, (r: Row) => parseFloat(cell(r).replaceAll(",", "")) || 0]),
            ),
            ...Object.fromEntries(shown.map(([name, [value]]) => [name, value])),
          }}
          columns={{
            ...(by === "job" && { Name: (r: Row) => (r.kind === "job" ? r.name : `${r.kind} ${r.name}`) }),
            ...(by !== "user" && { Project: projectName }),
            ...(by !== "project" && { User: (r: Row) => userName(r.user) || "(none)" }),
            ...Object.fromEntries(cells),
          }}
        />
        {omitted_rows > 0 && <small>The totals include {count(omitted_rows)} more rows, which the CSV file has.</small>}
      </div>
    </>
  );
}
