import { Link } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Badge, Meter, Page } from "../../components/layout";
import { Filter, listOptions, NamespaceFilter, Pager, Search, useList, useNamespace } from "../../components/lists";
import { Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { sum, time } from "../../format";
import { jobUrl } from "../../routes";

/** statusOf distinguishes the ways in which a job is dead. */
export const statusOf = (job: { status: string; stopped: boolean; failed: boolean }) =>
  job.status !== "dead" ? job.status : job.stopped ? "stopped" : job.failed ? "failed" : "complete";

export function Jobs() {
  const query = { ...useList("name", "status", "type"), namespace: useNamespace() };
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
        <Filter param="status" options={["pending", "running", "dead"]} />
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
