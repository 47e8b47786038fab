import { Link } from "wouter";
import { useQuery } from "../api/client";
import { Badge, Card, Meter, Page } from "../components/layout";
import { useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { Table } from "../components/Table";
import { count, instant, percent, time } from "../format";
import { jobUrl } from "../routes";

export function Queue() {
  const query = { namespace: useNamespace(), limit: 200 };
  const queue = useQuery("get", "/v1/queue", { params: { query } }, { refetchInterval: 5000 });
  return (
    <Page title="Queue">
      <Load query={queue}>
        {({ jobs, total, shares, fair_share }) => (
          <>
            <Card
              title="Waiting jobs"
              actions={
                total > jobs.length && (
                  <small>
                    The first {jobs.length} of {count(total)}
                  </small>
                )
              }
            >
              <Table
                rows={jobs}
                id={(j) => j.position}
                empty="No job is waiting."
                columns={{
                  Position: (j) => j.position,
                  Job: (j) => <Link href={jobUrl(j.namespace, j.job)}>{j.job}</Link>,
                  Namespace: (j) => j.namespace,
                  Priority: (j) => j.priority,
                  Instances: (j) => `${j.instances}${j.gang ? " (gang)" : ""}`,
                  Since: (j) => time(j.queue_time),
                  Reason: (j) => (
                    <>
                      <Badge status={j.reason} /> {j.detail}
                    </>
                  ),
                }}
                sortBy={{ Job: (j) => j.job, Since: (j) => instant(j.queue_time), Reason: (j) => j.reason }}
              />
            </Card>
            <Card title="Shares" actions={<small>Fair share is {fair_share ? "on" : "off"}</small>}>
              <Table
                rows={shares}
                id={(s) => s.namespace}
                empty="No namespace holds resources."
                columns={{
                  Namespace: (s) => s.namespace,
                  Weight: (s) => s.weight,
                  "Dominant share": (s) => (
                    <Meter
                      used={s.dominant_share}
                      total={1}
                      label={`${percent(s.dominant_share)} ${s.dominant_resource}`}
                    />
                  ),
                  "Waiting jobs": (s) => s.waiting_jobs,
                }}
              />
            </Card>
          </>
        )}
      </Load>
    </Page>
  );
}
