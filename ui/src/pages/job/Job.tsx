import { Link } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Badge, Card, Facts, Page, Tabs } from "../../components/layout";
import { Empty, Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { time } from "../../format";
import { jobUrl } from "../../routes";
import { AllocList } from "../alloc/Allocs";
import { JobActions, Scale } from "./actions";
import { Explanation } from "./Explanation";
import { JobTable, statusOf } from "./Jobs";
import { Rollout } from "./Rollout";
import { SpecEditor } from "./SpecEditor";
import { Versions } from "./Versions";

export function Job({ namespace, name, tab }: { namespace: string; name: string; tab?: string }) {
  const query = useQuery("get", "/v1/jobs/{job}/status", { params: { path: { job: name }, query: { namespace } } });
  return (
    <Load query={query}>
      {({ job, ...status }) =>
        job && (
          <Page
            title={job.name}
            status={<Badge status={statusOf({ ...job, failed: status.failed })} />}
            actions={<JobActions job={job} status={status} />}
          >
            <Facts
              facts={{
                Namespace: job.namespace,
                Type: job.type,
                Version: job.version,
                Priority: job.priority,
                Submitted: time(job.submit_time),
                "Next run": time(status.next_scheduled),
                Parent: job.parent && <Link href={jobUrl(job.namespace, job.parent)}>{job.parent}</Link>,
                Status: job.status_reason,
              }}
            />
            <Tabs base={jobUrl(namespace, name)} names={["Status", "Versions", "Spec"]} current={tab} />
            {tab === "versions" ? (
              <Versions job={job} />
            ) : tab === "spec" ? (
              <Spec job={job} />
            ) : (
              <Status job={job} status={status} />
            )}
          </Page>
        )
      }
    </Load>
  );
}

function Spec({ job }: { job: Api<"Job"> }) {
  if (!job.source?.text)
    return <Empty>This version was submitted without its source. Use berth job inspect to see it.</Empty>;
  return <SpecEditor source={job.source} namespace={job.namespace} />;
}

function Status({ job, status }: { job: Api<"Job">; status: Omit<Api<"JobStatus">, "job"> }) {
  if (job.schedule ?? job.parameters)
    return (
      <Card title="Latest runs">
        <JobTable jobs={status.children} />
      </Card>
    );
  const waiting = job.stopped ? [] : (status.evaluation?.groups ?? []);
  return (
    <>
      {waiting.map((group) => (
        <Explanation key={group.group} outcome={group} />
      ))}
      {status.deployment && <Rollout deployment={status.deployment} job={job} />}
      <Card title="Groups">
        <Table
          rows={status.groups}
          id={(g) => g.group}
          empty="The job has no groups."
          columns={{
            Group: (g) => g.group,
            Desired: (g) => g.wanted,
            Running: (g) => g.running,
            Starting: (g) => g.pending,
            Waiting: (g) => g.queued,
            Complete: (g) => g.complete,
            Failed: (g) => g.failed,
            Lost: (g) => g.lost + g.unknown,
            Actions: (g) => !job.stopped && !job.type.startsWith("sys") && <Scale job={job} group={g} />,
          }}
        />
      </Card>
      <Card title="Allocations">
        <AllocList namespace={job.namespace} job={job.name} />
      </Card>
      {Object.keys(job.meta).length > 0 && (
        <Card title="Metadata">
          <Facts facts={job.meta} />
        </Card>
      )}
    </>
  );
}
