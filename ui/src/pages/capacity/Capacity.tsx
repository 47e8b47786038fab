import { Fragment } from "react";
import { Link, useSearchParams } from "wouter";
import { polled, useQuery } from "../../api/client";
import { seesCluster, useCan } from "../../auth/session";
import { Card, Page } from "../../components/layout";
import { Search, useNamespace } from "../../components/lists";
import { Empty, isGone, Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { count, time } from "../../format";
import { useParam } from "../../routes";
import "./capacity.css";
import { FailureDetails } from "./FailureDetails";
import { byRack, byResult, linesOf, summaryOf, toneOf, totalOf, verdicts, type Failure, type Report } from "./failures";
import { Headroom } from "./Headroom";

/** Capacity shows what would not come back if a host or a rack failed, and how many more VMs fit. */
export function Capacity() {
  const namespace = useNamespace();
  const query = useQuery("get", "/v1/capacity", { params: { query: { namespace } } }, polled(5000));
  const [[host], [rack]] = [useParam("host"), useParam("rack")];
  const [domain, name] = host ? ["host" as const, host] : ["rack" as const, rack];
  const listed = query.data?.failures.find((f) => f.domain === domain && f.name === name);
  const replay = seesCluster(useCan()) && (
    <Link className="button" href="/replay">
      Try a change on the past
    </Link>
  );
  return (
    <Page title="Capacity" actions={replay}>
      <Load query={query}>
        {(report) => (
          <>
            <Summary report={report} namespace={namespace} failed={query.isError} />
            {name && <FailureDetails key={domain + name} {...{ namespace, domain, name, listed }} />}
          </>
        )}
      </Load>
      <Headroom />
      {query.data && !isGone(query.error) && query.data.failures.length > 0 && <Failures report={query.data} />}
    </Page>
  );
}

function Summary({ report, namespace, failed }: { report: Report; namespace: string; failed: boolean }) {
  if (report.failures.length === 0)
    return <Empty>{report.cluster ? "No host is ready." : "No host runs work that you can see here."}</Empty>;
  const work = namespace === "*" ? "your namespaces" : `namespace ${namespace}`;
  return (
    <div className={`notice ${failed ? "" : toneOf(report)}`} role="status" aria-label="Result">
      <strong>{summaryOf(report)}</strong>
      <small>
        {!report.cluster && `This covers only the work of ${work}, and the hosts that it depends on. `}
        Each failure is simulated on its own.{" "}
        {failed
          ? `This check of ${time(report.check_time)} may be out of date.`
          : report.outdated && `The cluster has changed since this check of ${time(report.check_time)}.`}
      </small>
    </div>
  );
}

/** useDetailsUrl returns the URL of a failure's details, which keeps the namespace and the search. */
function useDetailsUrl() {
  const kept = [...useSearchParams()[0]].filter(([name]) => ["namespace", "q"].includes(name));
  return (f: Failure) => `/capacity?${new URLSearchParams([...kept, [f.domain, f.name]])}`;
}

const maxNames = 8;

function Failures({ report: { failures: all, hosts, racks } }: { report: Report }) {
  const [urlOf, search] = [useDetailsUrl(), useParam("q")[0].trim().toLowerCase()];
  const failures = all.filter((f) =>
    [f.name, f.rack, f.node_pool, ...linesOf(f)].some((text) => text.toLowerCase().includes(search)),
  );
  const total = totalOf(hosts) + totalOf(racks);
  const names = (members: Failure[]) => (
    <p>
      {members.slice(0, maxNames).map((f, i) => (
        <Fragment key={f.node_id || f.name}>
          {i > 0 && ", "}
          <Link href={urlOf(f)}>{f.domain === "rack" ? `rack ${f.name}` : f.name}</Link>
        </Fragment>
      ))}
      {members.length > maxNames && ` and ${count(members.length - maxNames)} more`}
    </p>
  );
  return (
    <Card title="Failures" actions={<Search label="Host, rack, pool or workload" />}>
      {failures.length > 0 && <RackMap failures={failures} />}
      <Table
        rows={byResult(failures)}
        id={(row) => row.key}
        empty="No hosts or racks match."
        columns={{
          "If this fails": (row) => names(row.members),
          Verdict: ({ members }) => {
            const { label, tone } = verdicts[members[0]!.verdict];
            return <span className={`badge ${tone}`}>{label}</span>;
          },
          Result: ({ members }) => linesOf(members[0]!).map((line, i) => <p key={i}>{line}</p>),
        }}
      />
      {total > all.length && (
        <small>
          These are the worst {count(all.length)} of {count(total)} failures. A node's page links to its own.
        </small>
      )}
    </Card>
  );
}

/** maxNamed is the largest number of tiles that show their names. */
const maxNamed = 48;

const marks = { fails: "✕", unknown: "?", survives: "✓" };

function RackMap({ failures }: { failures: Failure[] }) {
  const urlOf = useDetailsUrl();
  const named = failures.length <= maxNamed;
  const racks = byRack(failures);
  const tile = (f: Failure, text: string) => {
    const { label, tone } = verdicts[f.verdict];
    const title = `${f.domain} ${f.name}: ${label}`;
    return (
      <Link key={f.node_id || f.name} href={urlOf(f)} className={tone} title={title} aria-label={title}>
        {marks[f.verdict]} {text}
      </Link>
    );
  };
  return (
    <div className="racks">
      {racks.map(({ name, rack, hosts }) => (
        <div key={name} className={name ? "rack" : "rack loose"}>
          {racks[0]!.name && <h3>{rack ? tile(rack, `Rack ${name}`) : name ? `Rack ${name}` : "No rack"}</h3>}
          <div className="row tight">{hosts.map((f) => tile(f, named ? f.name : ""))}</div>
        </div>
      ))}
    </div>
  );
}
