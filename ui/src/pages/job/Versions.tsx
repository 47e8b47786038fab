import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { JobDiff } from "../../components/Diff";
import { Badge, Card } from "../../components/layout";
import { Load } from "../../components/Load";
import { time } from "../../format";
import { Revert } from "./actions";

export function Versions({ job: current }: { job: Api<"Job"> }) {
  const params = { path: { job: current.name }, query: { namespace: current.namespace, diff: true } };
  const history = useQuery("get", "/v1/jobs/{job}/history", { params });
  return (
    <Load query={history}>
      {({ versions }) =>
        versions.map(
          ({ job, diff }, i) =>
            job && (
              <Card
                key={job.version}
                title={`Version ${job.version}`}
                actions={
                  <>
                    <small>
                      {time(job.submit_time)}
                      {job.modified_by && ` by ${job.modified_by.name}`}
                    </small>
                    {job.stable && <Badge status="stable" />}
                    {job.version === current.version ? (
                      <Badge status="current" />
                    ) : (
                      <Revert job={current} version={job.version} />
                    )}
                  </>
                }
              >
                <JobDiff
                  diff={diff}
                  empty={i === versions.length - 1 ? "The oldest stored version." : "The spec is unchanged."}
                />
              </Card>
            ),
        )
      }
    </Load>
  );
}
