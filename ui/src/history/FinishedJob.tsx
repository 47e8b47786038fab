import { polled, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Badge, Card, Facts, Page } from "../components/layout";
import { Empty, Load } from "../components/Load";
import { byIndex, byName, Table } from "../components/Table";
import { duration, instant, mib, milli, time } from "../format";
import { userName } from "./parts";

type Finished = Api<"FinishedJob">;

export const runTime = (job: Finished) =>
  job.start_time ? duration(String(Math.max(0, instant(job.finish_time) - instant(job.start_time)) / 1000)) : "";

export function FinishedJob({ id }: { id: string }) {
  const query = useQuery("get", "/v1/history/jobs/{id}", { params: { path: { id } } }, polled(5000));
  return (
    <Load query={query}>
      {(job) => (
        <Page title={job.name} status={<Badge status={job.result} />}>
          <Facts
            facts={{
              Namespace: job.namespace,
              Version: job.version,
              Parent: job.parent,
              User: userName(job.user),
              Submitted: time(job.submit_time),
              Finished: time(job.finish_time),
              Ran: runTime(job),
              Allocations: `${job.allocs}, of which ${job.failed_allocs} failed`,
              Reason: job.reason,
            }}
          />
          {job.last && <LastAlloc last={job.last} />}
          <Card title="Last output">
            {job.no_output_reason && <Empty>No output: {job.no_output_reason}.</Empty>}
            {job.output.map(({ task, stream, text }) => (
              <div key={`${task}/${stream}`}>
                <small>
                  {stream} of task {task}
                </small>
                <pre tabIndex={0}>{text}</pre>
              </div>
            ))}
          </Card>
          <Spec job={job} />
        </Page>
      )}
    </Load>
  );
}

function LastAlloc({ last }: { last: NonNullable<Finished["last"]> }) {
  return (
    <Card title="Last allocation">
      <Facts
        facts={{
          Instance: `${last.group}[${last.index}]`,
          Node: last.node_name,
          Status: <Badge status={last.status} />,
          Reason: last.reason,
        }}
      />
      <Table
        rows={last.tasks}
        id={byName}
        empty="No task started."
        columns={{
          Task: (t) => t.name,
          Exit: (t) => (t.oom_killed ? "out of memory" : t.signal ? `signal ${t.signal}` : t.exit_code),
          Restarts: (t) => t.restarts,
        }}
      />
    </Card>
  );
}

function Spec({ job: { id, spec } }: { job: Finished }) {
  const tasks = spec?.groups.flatMap((group) => group.tasks.map((task) => ({ group, task }))) ?? [];
  return (
    <Card title="Spec">
      <Table
        rows={tasks}
        id={byIndex}
        empty="The spec was deleted to keep the history within its size limit."
        columns={{
          Task: ({ group, task }) => `${group.name}/${task.name}`,
          Count: ({ group }) => group.count,
          Driver: ({ task }) => task.driver,
          CPU: ({ task }) => milli(task.resources?.cpu_milli),
          Memory: ({ task }) => mib(task.resources?.memory_mib),
          Configuration: ({ task }) =>
            Object.entries(task.config ?? {}).map(([key, value]) => (
              <div key={key}>
                <code>
                  {key} = {JSON.stringify(value)}
                </code>
              </div>
            )),
        }}
      />
      {spec && (
        <small>
          Print the whole spec with <code>berth history result -spec {id}</code>.
        </small>
      )}
    </Card>
  );
}
