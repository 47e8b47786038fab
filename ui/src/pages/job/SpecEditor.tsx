import { useMutation, useQuery } from "@tanstack/react-query";
import { Suspense, useEffect, useMemo, useState } from "react";
import { useLocation } from "wouter";
import { api, ApiError, result } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Action } from "../../components/Action";
import { Card } from "../../components/layout";
import { Editor } from "../../components/lazy";
import { ErrorBox, Loading, Warnings } from "../../components/Load";
import { Table } from "../../components/Table";
import { allocName, plural, sum } from "../../format";
import { jobUrl } from "../../routes";
import { Explanation } from "./Explanation";
import { Diff } from "./Versions";

type Source = Partial<Api<"JobSource">> & { text: string };

/** parse returns a spec's job. A job that is edited stays in its namespace unless the spec names another. */
async function parse(source: Source, namespace?: string): Promise<Api<"Job">> {
  const job = await result(api.POST("/v1/jobs/parse", { body: { ...source, file: source.file || "job.hcl" } }));
  return namespace && (job.namespace || "default") === "default" ? { ...job, namespace } : job;
}

function useDebounced<T>(value: T, ms: number): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), ms);
    return () => clearTimeout(timer);
  }, [value, ms]);
  return settled;
}

/** SpecEditor edits a job spec, and runs it only after showing its plan. */
export function SpecEditor({ source, namespace }: { source: Source; namespace?: string }) {
  const [initial] = useState(source); // another user's update must not replace the draft
  const [text, setText] = useState(initial.text);
  const settled = useDebounced(text, 500);
  const check = useQuery({
    queryKey: ["parse", settled],
    queryFn: () => parse({ ...initial, text: settled }, namespace),
    meta: { polled: true },
    refetchOnWindowFocus: false,
  });
  const plan = useMutation({
    mutationFn: async (text: string) => {
      const job = await parse({ ...initial, text }, namespace);
      return { job, plan: await result(api.POST("/v1/jobs/plan", { body: { job, diff: true } })) };
    },
  });
  const current = plan.variables === text;
  const error = (current && plan.error) || check.error;
  const problems = useMemo(() => (error instanceof ApiError ? [error.problem, ...error.problem.causes] : []), [error]);
  const allowed = useCan()("submit", namespace ?? "*");
  return (
    <div className="columns">
      <Suspense fallback={<Loading />}>
        <Editor initial={initial.text} onChange={setText} problems={problems} />
      </Suspense>
      <div className="stack">
        <div className="row">
          <button
            className={current && plan.data ? "" : "primary"}
            disabled={!allowed || plan.isPending}
            onClick={() => plan.mutate(text)}
          >
            Plan
          </button>
          <small>
            {allowed
              ? "A plan shows what would change, and changes nothing."
              : "Planning requires the submit capability."}
          </small>
        </div>
        <ErrorBox error={error} />
        {current && plan.data && <Plan {...plan.data} />}
      </div>
    </div>
  );
}

function Plan({ job, plan }: { job: Api<"Job">; plan: Api<"PlanJobResponse"> }) {
  const [, navigate] = useLocation();
  const namespace = job.namespace || "default";
  const run = async () => {
    await api.POST("/v1/jobs", { body: { job, check: true, check_revision: plan.spec_revision } });
    navigate(jobUrl(namespace, job.name));
  };
  const isNew = plan.spec_revision === "0";
  const stopped = sum(plan.groups, (g) => g.stopped);
  const preempted = plan.groups.flatMap((g) => g.preemptions).map(allocName);
  const effects = [
    ...(stopped > 0 ? [`This stops or replaces ${plural(stopped, "instance")}.`] : []),
    ...(preempted.length > 0 ? [`This preempts ${preempted.join(", ")}.`] : []),
    ...plan.warnings,
  ];
  const action = (
    <Action
      label="Run"
      tone="primary"
      need={["submit", namespace]}
      run={run}
      title={effects.length > 0 ? `Run ${job.name}?` : undefined}
    >
      <Warnings warnings={effects} />
    </Action>
  );
  return (
    <>
      <Card title={`Plan for ${isNew ? "new job" : "job"} ${namespace}/${job.name}`} actions={action}>
        <Warnings warnings={effects} />
        <Table
          rows={plan.groups}
          id={(g) => g.group}
          empty="No allocation changes."
          columns={{
            Group: (g) => g.group,
            Place: (g) => g.placed,
            Update: (g) => g.updated,
            Stop: (g) => g.stopped,
            Wait: (g) => g.wanted - g.placed,
          }}
        />
        {plan.rollout.length > 0 && (
          <ul>
            {plan.rollout.map((step) => (
              <li key={step}>{step}</li>
            ))}
          </ul>
        )}
        {!isNew && <Diff diff={plan.diff} empty="The spec is unchanged." />}
      </Card>
      {plan.groups.map((group) => (
        <Explanation key={group.group} outcome={group} />
      ))}
    </>
  );
}
