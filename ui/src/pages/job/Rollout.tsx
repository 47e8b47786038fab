import { api } from "../../api/client";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Badge, Card, Facts, Meter } from "../../components/layout";
import { Table } from "../../components/Table";
import { count, duration, num, ratio, time } from "../../format";
import { Revert } from "./actions";

export function Rollout({ deployment, job }: { deployment: Api<"Deployment">; job: Api<"Job"> }) {
  const active = deployment.status === "running" || deployment.status === "paused";
  const change = (label: string, action: Api<"DeploymentAction">, tone?: "primary") => (
    <Action
      key={label}
      label={label}
      tone={tone}
      need={["lifecycle", deployment.namespace]}
      run={() =>
        api.POST("/v1/deployments/{deployment_id}/change", {
          params: { path: { deployment_id: deployment.id } },
          body: { action },
        })
      }
    />
  );
  const actions = (
    <>
      {active &&
        deployment.groups.some((g) => g.canaries > 0 && !g.promoted) &&
        change("Promote", "DEPLOYMENT_ACTION_PROMOTE", "primary")}
      {deployment.status === "running" && change("Pause", "DEPLOYMENT_ACTION_PAUSE")}
      {deployment.status === "paused" && change("Resume", "DEPLOYMENT_ACTION_RESUME")}
      {(active || deployment.status === "failed") && num(job.version) > 1 && !job.owner && (
        <Revert job={job} version="0" />
      )}
    </>
  );
  return (
    <Card title={`Rollout of version ${deployment.job_version}`} actions={actions}>
      <p>
        <Badge status={deployment.status} /> {deployment.status_reason}
      </p>
      <Table
        rows={deployment.groups}
        id={(g) => g.group}
        empty="The rollout has not started."
        columns={{
          Group: (g) => g.group,
          Progress: (g) => <Meter used={g.healthy} total={g.desired} label={`${g.healthy} of ${g.desired} healthy`} />,
          Placed: (g) => g.placed,
          Unhealthy: (g) => g.unhealthy,
          Canaries: (g) => `${g.canaries}${g.promoted ? ", promoted" : ""}`,
          Deadline: (g) => active && time(g.progress_by),
        }}
        details={(g) => g.traffic && !g.promoted && <TrafficStep step={g.traffic} />}
      />
    </Card>
  );
}

function formatCounts(counts?: Api<"RequestCounts">) {
  if (!counts || num(counts.requests) === 0) return "No requests yet";
  const errors = count(100 * ratio(counts.errors, counts.requests));
  return `${count(counts.requests)} requests, ${errors}% errors, mean ${duration(counts.mean_latency)}`;
}

function TrafficStep({ step }: { step: Api<"TrafficStep"> }) {
  const share = `Step ${step.step} of ${step.steps}: ${step.percent}% of the requests`;
  return (
    <Facts
      facts={{
        "Canary traffic": <Meter used={step.percent} total={100} label={share} />,
        Canaries: formatCounts(step.canary),
        Stable: formatCounts(step.stable),
        Result: step.worse
          ? "Worse than the stable version"
          : step.passed
            ? "Passed every step"
            : step.slow && "Too slow; repeating the step",
      }}
    />
  );
}
