import { useLocation } from "wouter";
import { api } from "../../api/client";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Badge, Card, Facts, toneOf } from "../../components/layout";
import { byIndex, Table } from "../../components/Table";
import { plural, time } from "../../format";
import { resourceUrl } from "../../routes";

/** Report, Row and Result are berth.v1.ClusterCheckStatus and its parts, without their empty fields. */
interface Report {
  state?: string;
  message?: string;
  hosts?: number;
  rows?: Row[];
  omitted?: number;
  start_time?: string;
  end_time?: string;
}

interface Row {
  name: string;
  title: string;
  results?: Result[];
  counts?: Record<string, number>;
}

interface Result {
  node: string;
  outcome?: string;
  summary: string;
  cause?: string;
  remedy?: string;
}

const kind = "cluster_check";

/** outcomes are in the order of their urgency. */
const outcomes = ["failed", "unknown", "slow", "skipped", "ok"];

/** maxHostColumns is the number of hosts up to which the table has a column for each. Larger reports show counts. */
const maxHostColumns = 8;

const outcomeOf = (result: Result) => result.outcome ?? "unknown";

/** CheckButton starts a check of one node or of all, and opens its report. */
export function CheckButton({ node }: { node?: string }) {
  const [, navigate] = useLocation();
  const start = async () => {
    const stamp = new Date().toISOString().replace(/[-:]/g, "").replace("T", "-").slice(0, 15);
    const name = `${stamp}-${Math.random().toString(36).slice(2, 6).padEnd(4, "0")}`;
    const spec: object = node ? { nodes: [node] } : {};
    await api.PUT("/v1/resources/{kind}/{name}", {
      params: { path: { kind, name } },
      body: { spec: { ...spec }, check: true },
    });
    navigate(resourceUrl({ kind, namespace: "", name }));
  };
  return <Action label={node ? "Check host" : "Check cluster"} need={["cluster-write"]} run={start} />;
}

function hostColumns(rows: Row[]) {
  const nodes = new Set(rows.flatMap((row) => row.results?.map((result) => result.node) ?? []));
  const cell = (node: string) => (row: Row) => {
    const result = row.results?.find((r) => r.node === node);
    return result ? <span className={`badge ${toneOf(outcomeOf(result))}`}>{result.summary}</span> : "–";
  };
  // The space keeps a host named like a number, or like the first column, in its place.
  return Object.fromEntries([...nodes].toSorted().map((node) => [`${node} `, cell(node)]));
}

const countColumns = Object.fromEntries(outcomes.map((outcome) => [outcome, (row: Row) => row.counts?.[outcome] ?? 0]));

export function ClusterCheck({ resource }: { resource: Api<"Resource"> }) {
  const report = (resource.status?.details ?? {}) as Report;
  const { state = "waiting", hosts = 0, rows = [], omitted = 0 } = report;
  const findings = rows
    .flatMap((row) => row.results?.filter((r) => r.cause).map((r) => ({ ...r, title: row.title })) ?? [])
    .toSorted((a, b) => outcomes.indexOf(outcomeOf(a)) - outcomes.indexOf(outcomeOf(b)));
  return (
    <>
      <Card title="Report" actions={!report.end_time && <small>Deleting the check cancels it.</small>}>
        <Facts
          facts={{
            Result: <Badge status={state} />,
            [report.end_time ? "Cause" : "Now"]: report.message,
            Hosts: hosts,
            Started: time(report.start_time),
            Ended: time(report.end_time),
          }}
        />
        <Table
          rows={rows}
          id={(row) => row.name}
          empty="No test has finished."
          columns={{
            Check: (row) => row.title,
            ...(hosts <= maxHostColumns && omitted === 0 ? hostColumns(rows) : countColumns),
          }}
        />
      </Card>
      {findings.length > 0 && (
        <Card title="Findings" actions={omitted > 0 && <small>{plural(omitted, "result")} not listed</small>}>
          <Table
            rows={findings}
            id={byIndex}
            empty=""
            columns={{
              Host: (f) => f.node,
              Check: (f) => f.title,
              Outcome: (f) => <Badge status={outcomeOf(f)} />,
              Cause: (f) => f.cause,
              "Next step": (f) => f.remedy,
            }}
          />
        </Card>
      )}
    </>
  );
}
