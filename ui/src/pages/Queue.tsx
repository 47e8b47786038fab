import { Link } from "wouter";
import { useQuery } from "../api/client";
import { Badge, Card, Meter, Page } from "../components/layout";
import { useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { Table } from "../components/Table";
import { count, duration, instant, percent, time } from "../format";
import { jobUrl } from "../routes";

/** rules say why a job is behind the previous one. */
const rules = {
  first: "First",
  borrowing: "Must borrow quota",
  lower_priority: "Lower priority",
  namespace_share: "Namespace has a higher share",
  user_share: "User has a higher share",
  arrival: "Arrived later",
};

const share = (fraction: number) => `${(fraction * 100).toFixed(1)}%`;

export function Queue() {
  const query = { namespace: useNamespace(), limit: 200 };
  const queue = useQuery("get", "/v1/queue", { params: { query } }, { refetchInterval: 5000 });
  return (
    <Page title="Queue">
      <Load query={queue}>
        {({ jobs, total, shares, fair_share, half_life, past_use_time }) => (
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
                  User: (j) => j.user?.name,
                  Order: (j) => rules[j.rule],
                  Priority: (j) => j.priority,
                  Instances: (j) => `${j.instances}${j.gang ? " (gang)" : ""}`,
                  Since: (j) => time(j.queue_time),
                  "Expected start": (j) => time(j.expected_start),
                  "Starts by": (j) => time(j.start_by),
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
                  "Past share": (s) => (half_life ? share(s.past_share) : "Ignored"),
                  "Weighted share": (s) => share(s.weighted_share),
                  "Waiting jobs": (s) => s.waiting_jobs,
                }}
              />
            </Card>
            {half_life && (
              <Card
                title="Users"
                actions={
                  <small>
                    {past_use_time ? `Past use counts half after ${duration(half_life)}` : "Past use is not known yet"}
                  </small>
                }
              >
                <Table
                  rows={shares.flatMap(({ namespace, users }) => users.map((u) => ({ namespace, ...u })))}
                  id={(u) => `${u.namespace}/${u.user?.id ?? ""}`}
                  empty="No user has held resources."
                  columns={{
                    Namespace: (u) => u.namespace,
                    User: (u) => u.user?.name ?? "(none)",
                    "Dominant share": (u) => share(u.dominant_share),
                    "Past share": (u) => share(u.past_share),
                    Total: (u) => share(u.dominant_share + u.past_share),
                    "Waiting jobs": (u) => u.waiting_jobs,
                  }}
                />
              </Card>
            )}
          </>
        )}
      </Load>
    </Page>
  );
}
