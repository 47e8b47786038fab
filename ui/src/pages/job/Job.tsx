import { Link } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useDraft } from "../../components/draft";
import { JobHistory } from "../../components/History";
import { Badge, Card, Facts, Page, Tabs } from "../../components/layout";
import { Empty, Load } from "../../components/Load";
import { Table } from "../../components/Table";
import { time } from "../../format";
import { jobUrl, ownerUrl, serviceUrl } from "../../routes";
import { AllocList } from "../alloc/Allocs";
import { ObjectHistory } from "../../history/ObjectHistory";
import { JobActions, Scale } from "./actions";
import { Balancers } from "./Balancers";
import { Explanation } from "./Explanation";
import { HealthNotice, Ready, stateOf } from "./Health";
import { JobLogs } from "./JobLogs";
import { healthOptions, Runs } from "./Jobs";
import { Rollout } from "./Rollout";
import { Recommendations, Scaling } from "./Scaling";
import { Session } from "./Session";
import { SpecEditor } from "./SpecEditor";
import { timeShareLinks } from "./TimeShare";
import { Versions } from "./Versions";

export function Job({ namespace, name, tab }: { namespace: string; name: string; tab?: string }) {
  const query = useQuery(
    "get",
    "/v1/jobs/{job}/status",
    { params: { path: { job: name }, query: { namespace } } },
    healthOptions,
  );
  return (
    <Load query={query}>
      {({ job, ...status }) =>
        job && (
          <Page
            title={job.name}
            status={
              <>
                <Badge status={stateOf({ ...job, failed: status.failed, health: status.health })} />
                <Ready health={status.health} />
              </>
            }
            actions={!job.owner && <JobActions job={job} status={status} />}
          >
            <Facts
              facts={{
                Namespace: job.namespace,
                Type: job.type,
                Version: job.version,
                Priority: job.priority,
                Submitted: time(job.submit_time),
                "Created by": job.created_by?.name,
                "Slurm ID": job.slurm?.id,
                "Unix user": job.unix_user && `${job.unix_user.name} (${job.unix_user.uid}:${job.unix_user.gid})`,
                "Changed by": job.modified_by?.name,
                "Idle GPUs": job.idle_gpus && idleText(job.idle_gpus),
                "Next run": time(status.next_scheduled),
                Owner: job.owner && <Link href={ownerUrl(job.namespace, job.owner)}>{job.owner}</Link>,
                "Time share": timeShareLinks(job),
                Parent: job.parent && <Link href={jobUrl(job.namespace, job.parent)}>{job.parent}</Link>,
                "Depends on":
                  job.depends_on.length > 0 &&
                  job.depends_on.map((d) => (
                    <p key={d.job}>
                      <Link href={jobUrl(job.namespace, d.job)}>{d.job}</Link> ({d.condition})
                    </p>
                  )),
                "Result group": job.result_group,
                Services: servicesOf(job),
                Status: job.status_reason !== status.health?.reason && job.status_reason,
              }}
            />
            <Tabs
              base={jobUrl(namespace, name)}
              names={[
                "Status",
                ...(isParent(job) ? [] : ["Logs", "Usage"]),
                "History",
                ...(job.owner ? [] : ["Versions", "Spec"]),
              ]}
              current={tab}
            />
            {tab === "versions" ? (
              <Versions job={job} />
            ) : tab === "logs" ? (
              <JobLogs job={job} health={status.health} />
            ) : tab === "usage" ? (
              <JobHistory namespace={namespace} job={name} />
            ) : tab === "history" ? (
              <ObjectHistory kind="job" namespace={namespace} name={name} />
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

const isParent = (job: Api<"Job">) => Boolean(job.schedule ?? job.parameters);

function servicesOf(job: Api<"Job">) {
  const names = [...new Set(job.groups.flatMap((g) => g.services.map((s) => s.name)))];
  const links = names.map((name) => (
    <Link key={name} href={serviceUrl(job.namespace, name)}>
      {name}
    </Link>
  ));
  return links.length > 0 && <span className="row">{links}</span>;
}

function Spec({ job }: { job: Api<"Job"> }) {
  const draft = useDraft(jobUrl(job.namespace, job.name), job.source?.text ?? "");
  if (!job.source?.text && !draft.edited)
    return <Empty>This version was submitted without its source. Use berth job inspect to see it.</Empty>;
  return <SpecEditor draft={draft} stored={job} />;
}

function Status({ job, status }: { job: Api<"Job">; status: Omit<Api<"JobStatus">, "job"> }) {
  const health = status.health && <HealthNotice health={status.health} namespace={job.namespace} />;
  if (isParent(job))
    return (
      <>
        {health}
        <Card title="Latest runs">
          <Runs name={job.name} namespace={job.namespace} status={status} />
        </Card>
      </>
    );
  const waiting = job.stopped ? [] : (status.evaluation?.groups ?? []);
  return (
    <>
      {health}
      {status.evaluation?.status === "failed" && (
        <p className="notice bad">
          The scheduler failed to evaluate this job, and will retry: {status.evaluation.status_reason}
        </p>
      )}
      {waiting.map((group) => (
        <Explanation key={group.group} outcome={group} />
      ))}
      {job.session && !job.stopped && job.status !== "dead" && <Session job={job} session={job.session} />}
      {status.deployment && <Rollout deployment={status.deployment} job={job} />}
      <Balancers job={job} />
      <Card title="Groups">
        <Table
          rows={status.groups}
          id={(g) => g.group}
          empty="The job has no groups."
          columns={{
            Group: (g) => g.group,
            Desired: (g) => {
              const limit = job.groups.find(({ name }) => name === g.group)?.max_parallel;
              return limit ? `${g.wanted}, ${limit} at a time` : g.wanted;
            },
            Ready: (g) => g.ready,
            ...(status.groups.some((g) => g.wanted_standby + g.standby > 0) && {
              Standby: (g: Api<"GroupSummary">) => `${g.standby} of ${g.wanted_standby}`,
            }),
            Running: (g) => g.running,
            Starting: (g) => g.pending,
            Waiting: (g) => g.queued,
            Complete: (g) => g.complete,
            Failed: (g) => g.failed,
            Lost: (g) => g.lost + g.unknown,
            Actions: (g) => !job.stopped && !job.owner && !job.type.startsWith("sys") && <Scale job={job} group={g} />,
          }}
        />
      </Card>
      {job.type === "service" && <Scaling job={job} />}
      <Recommendations sizes={status.recommendations} />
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

function idleText({ policy, idle_time, stop_time, stopped }: Api<"IdleGPUs">) {
  const since = `Since ${time(idle_time)}.`;
  if (!stop_time) return since;
  return `${since} The policy ${policy} ${stopped ? "stopped the job at" : "stops the job from"} ${time(stop_time)}.`;
}
