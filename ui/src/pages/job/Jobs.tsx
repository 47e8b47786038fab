import { Link } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Badge, Meter, Page } from "../../components/layout";
import { Filter, listOptions, NamespaceFilter, Pager, Search, useList, useNamespace } from "../../components/lists";
import { Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { sum, time } from "../../format";
import { jobUrl, useParam } from "../../routes";

/** statusOf distinguishes the ways in which a job is dead. */
export const statusOf = (job: { status: string; stopped: boolean; failed: boolean }) =>
  job.status !== "dead" ? job.status : job.stopped ? "stopped" : job.failed ? "failed" : "complete";

/** statusFilters selects the jobs with each result of statusOf. */
const statusFilters = new Map([
  ["pending", 'status == "pending"'],
  ["running", 'status == "running"'],
  ["complete", 'status == "dead" and stopped == false and failed == false'],
  ["failed", 'status == "dead" and stopped == false and failed == true'],
  ["stopped", 'status == "dead" and stopped == true'],
]);

export function Jobs() {
  const list = useList("name", "type");
  const filter = [list.filter, statusFilters.get(useParam("status")[0])].filter(Boolean).join(" and ");
  const query = { ...list, filter, namespace: useNamespace() };
  const jobs = useQuery("get", "/v1/jobs", { params: { query } }, listOptions);
  const create = useCan()("submit", "*") && (
    <Link className="button primary" href="/new">
      New job
    </Link>
  );
  return (
    <Page title="Jobs" actions={create}>
      <div className="row">
        <Search label="Search jobs" />
        <NamespaceFilter />
        <Filter param="status" options={[...statusFilters.keys()]} />
        <Filter param="type" options={["service", "batch", "system", "sysbatch"]} />
      </div>
      <Load query={jobs}>
        {(page) => (
          <div className="card stack">
            <JobTable jobs={page.jobs} />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </Page>
  );
}

export function JobTable({ jobs }: { jobs: Api<"JobSummary">[] }) {
  return (
    <Table
      rows={jobs}
      id={(j) => `${j.namespace}/${j.name}`}
      empty="No jobs match."
      columns={{
        Name: (j) => <Link href={jobUrl(j.namespace, j.name)}>{j.name}</Link>,
        Namespace: (j) => j.namespace,
        Type: (j) => (j.scheduled ? "scheduled" : j.parameterized ? "parameterized" : j.type),
        Status: (j) => <Badge status={statusOf(j)} />,
        Instances: ({ groups, status }) => {
          const [running, wanted, queued] = [
            sum(groups, (g) => g.running),
            sum(groups, (g) => g.wanted),
            sum(groups, (g) => g.queued),
          ];
          const label = `${running} of ${wanted} running${queued ? `, ${queued} waiting` : ""}`;
          return wanted > 0 && status !== "dead" && <Meter used={running} total={wanted} label={label} />;
        },
        Priority: (j) => j.priority,
        Submitted: (j) => time(j.submit_time),
      }}
    />
  );
}
