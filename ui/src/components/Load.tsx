import type { ReactNode } from "react";
import { ApiError, kindOf } from "../api/client";
import type { Api } from "../api/types";
import { titleOf } from "../format";

/** labelOf returns the label of a request's field: "reservation.node_ids" is "Node IDs". Other paths have none. */
function labelOf(field: string) {
  const name = /^(?:[a-z_]+\.)*([a-z_]+)$/.exec(field)?.[1];
  return name && titleOf(name.replace(/_(bytes|mib|milli)$/, ""));
}

/** Problem shows an error of the API. `labelled` names its field as a form does, instead of by its path. */
export function Problem({ problem, labelled }: { problem: Api<"Problem">; labelled?: boolean }) {
  if (problem.causes.length > 0)
    return problem.causes.map((cause, i) => <Problem key={i} problem={cause} labelled={labelled} />);
  const label = labelled && labelOf(problem.field);
  return (
    <p>
      {label ? `${label}: ` : problem.field && <code>{problem.field}: </code>}
      {problem.reason}
      {problem.remedy && <span className="remedy">{problem.remedy}</span>}
    </p>
  );
}

export function ErrorBox({ error, labelled }: { error: unknown; labelled?: boolean }) {
  if (!error) return null;
  const message = error instanceof Error ? error.message : "The request failed.";
  return (
    <div className="notice bad" role="alert">
      {error instanceof ApiError ? <Problem problem={error.problem} labelled={labelled} /> : <p>{message}</p>}
    </div>
  );
}

export const Loading = () => (
  <p className="empty" role="status">
    Loading…
  </p>
);

export const Empty = ({ children }: { children: ReactNode }) => <p className="empty">{children}</p>;

export const Warnings = ({ warnings }: { warnings: string[] }) =>
  warnings.length > 0 && (
    <div className="notice warn">
      {warnings.map((warning, i) => (
        <p key={i}>{warning}</p>
      ))}
    </div>
  );

interface Props<T> {
  query: { data: T | undefined; error: unknown };
  children: (data: T) => ReactNode;
}

/** Load shows a query's data, or its loading or error state. Data stays visible during an outage. */
export function Load<T>({ query: { data, error }, children }: Props<T>) {
  const gone = ["not_found", "denied", "invalid"].includes(kindOf(error) ?? "");
  return (
    <>
      <ErrorBox error={error} />
      {data === undefined ? !error && <Loading /> : !gone && children(data)}
    </>
  );
}
