import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Badge, Card } from "../../components/layout";
import { Load } from "../../components/Load";
import { byIndex, Table } from "../../components/Table";
import { time } from "../../format";
import { Revert } from "./actions";

export function Diff({ diff, empty }: { diff: Api<"FieldDiff">[]; empty: string }) {
  return (
    <div className="diff">
      <Table
        rows={diff}
        id={byIndex}
        empty={empty}
        columns={{
          Field: (d) => <code>{d.path}</code>,
          Before: (d) => (
            <del>
              <code>{d.old}</code>
            </del>
          ),
          After: (d) => (
            <ins>
              <code>{d.new}</code>
            </ins>
          ),
        }}
      />
    </div>
  );
}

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
                    <small>{time(job.submit_time)}</small>
                    {job.stable && <Badge status="stable" />}
                    {job.version === current.version ? (
                      <Badge status="current" />
                    ) : (
                      <Revert job={current} version={job.version} />
                    )}
                  </>
                }
              >
                <Diff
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
