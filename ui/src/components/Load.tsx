import { useEffect, useLayoutEffect, useState, useSyncExternalStore, type ReactNode } from "react";
import { Link, useLocation, useSearchParams } from "wouter";
import { ApiError, kindOf } from "../api/client";
import type { Api } from "../api/types";
import { replyWarnings } from "../api/warnings";
import { wordCommands, type Part } from "./commands";
import { fieldLabel, namespaceOf, partsOf, type Buttons } from "./wording";

const Parts = ({ parts }: { parts: Part[] }) =>
  parts.map(({ text, href }, i) =>
    href ? (
      <Link key={i} href={href} className="in-text">
        {text}
      </Link>
    ) : (
      text
    ),
  );

/** Advice shows a server's message in the console's terms. The default namespace is that of the page. */
export function Advice({ text = "", namespace }: { text?: string; namespace?: string }) {
  const [path] = useLocation();
  const [params] = useSearchParams();
  const parts = wordCommands(text, namespace ?? namespaceOf(null, path, params.get("namespace")));
  return parts.length === 1 && text.startsWith("berth ") ? <code>{text}</code> : <Parts parts={parts} />;
}

/** Problem shows an error of the API in the terms of the form around it. */
export function Problem({ problem, buttons }: { problem: Api<"Problem">; buttons?: Buttons }) {
  const [element, setElement] = useState<Element | null>(null);
  const [path] = useLocation();
  const [params] = useSearchParams();
  if (problem.causes.length > 0)
    return problem.causes.map((cause, i) => <Problem key={i} problem={cause} buttons={buttons} />);
  const scope = element?.closest("dialog, form, main");
  const label = fieldLabel(problem, scope);
  const remedy = problem.remedy
    ? partsOf(problem, scope, namespaceOf(scope, path, params.get("namespace")), buttons)
    : [];
  return (
    <p ref={setElement}>
      {label === undefined ? problem.field && <code>{problem.field}: </code> : label && `${label}: `}
      {problem.reason}
      {problem.remedy && (
        <span className="remedy">
          <Parts parts={remedy} />
        </span>
      )}
    </p>
  );
}

export function ErrorBox({ error }: { error: unknown }) {
  if (!error) return null;
  const message = error instanceof Error ? error.message : "The request failed.";
  return (
    <div className="notice bad" role="alert">
      {error instanceof ApiError ? <Problem problem={error.problem} /> : <p>{message}</p>}
    </div>
  );
}

export const Loading = () => (
  <p className="empty" role="status">
    Loading…
  </p>
);

export const Empty = ({ children }: { children: ReactNode }) => <p className="empty">{children}</p>;

export function Warnings({ warnings }: { warnings: string[] }) {
  useLayoutEffect(() => replyWarnings.display([...warnings]), [warnings]);
  return (
    warnings.length > 0 && (
      <div className="notice warn">
        {warnings.map((warning, i) => (
          <p key={i}>
            <Advice text={warning} />
          </p>
        ))}
      </div>
    )
  );
}

/** followUpMs is how long a form may take to open the page of what it has created. */
const followUpMs = 5000;

/** ReplyWarnings shows the warnings of changes that no page or dialog shows, until the user moves on. */
export function ReplyWarnings() {
  const warnings = useSyncExternalStore(replyWarnings.subscribe, replyWarnings.get);
  const [path] = useLocation();
  useEffect(() => replyWarnings.dismiss(Date.now() - followUpMs), [path]);
  return (
    warnings.length > 0 && (
      <div className="notice warn" role="status" aria-label="Warnings">
        {warnings.map(({ text }) => (
          <p key={text}>
            <Advice text={text} />
          </p>
        ))}
        <div>
          <button onClick={() => replyWarnings.dismiss()}>Dismiss</button>
        </div>
      </div>
    )
  );
}

interface Props<T> {
  query: { data: T | undefined; error: unknown };
  children: (data: T) => ReactNode;
}

/** isGone reports whether an error means that earlier data must no longer be shown. */
export const isGone = (error: unknown) => ["not_found", "denied", "invalid"].includes(kindOf(error) ?? "");

/** Load shows a query's data, or its loading or error state. Data stays visible during an outage. */
export function Load<T>({ query: { data, error }, children }: Props<T>) {
  return (
    <>
      <ErrorBox error={error} />
      {data === undefined ? !error && <Loading /> : !isGone(error) && children(data)}
    </>
  );
}
