import { Link } from "wouter";
import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Field } from "../../components/Action";
import { Badge, Card, Facts, Page } from "../../components/layout";
import { Load } from "../../components/Load";
import { byIndex, Table } from "../../components/Table";
import { time } from "../../format";
import { nodeUrl, resourceUrl } from "../../routes";
import { Crashes, Lines } from "./Conditions";
import { recoveryOf } from "./Incidents";

export function Incident({ id }: { id: number }) {
  const query = useQuery("get", "/v1/incidents/{id}", { params: { path: { id } } });
  return <Load query={query}>{(incident) => <Details incident={incident} />}</Load>;
}

function Details({ incident }: { incident: Api<"Incident"> }) {
  const { id, node_name, policy } = incident;
  const close = (
    <Action
      label="Close incident"
      title={`Close incident ${id}?`}
      need={["node-write"]}
      run={(form) => api.POST("/v1/incidents/{id}/close", { params: { path: { id } }, body: { note: form("note") } })}
    >
      <p>
        This stops the remediation and returns {node_name} to service. Conditions that remain keep their taints, and
        open no new incident.
      </p>
      <Field label="Note" name="note" maxLength={256} />
    </Action>
  );
  const step = incident.steps.at(-1);
  return (
    <Page title={`Incident ${id}`} status={<Badge status={incident.state} />} actions={!incident.end_time && close}>
      <Facts
        facts={{
          Node: <Link href={nodeUrl(incident.node_id)}>{node_name}</Link>,
          Policy: policy && (
            <Link href={resourceUrl({ kind: "remediation", namespace: "", name: policy })}>{policy}</Link>
          ),
          Detected: time(incident.detect_time),
          Ended: time(incident.end_time),
          "Recovered in": recoveryOf(incident),
        }}
      />
      {incident.reason && <p className="notice warn">No step starts: {incident.reason}</p>}
      {step && !step.finish_time && !incident.end_time && (
        <p className="notice">
          The step {step.step?.action} has been running since {time(step.start_time)}.
          {step.error && ` Its last attempt failed: ${step.error}`}
        </p>
      )}
      <Card title="Timeline">
        <Table
          rows={incident.timeline}
          id={byIndex}
          empty="Nothing has happened yet."
          columns={{ Time: (e) => time(e.time), Event: (e) => <Badge status={e.type} />, Details: (e) => e.message }}
        />
      </Card>
      <Card title="Evidence">
        <Table
          rows={incident.faults}
          id={byIndex}
          empty="The incident has no faults."
          columns={{
            Fault: (f) => f.condition?.type,
            Message: (f) => f.condition?.message,
            Started: (f) => time(f.start_time),
            Cleared: (f) => time(f.clear_time),
          }}
          details={({ condition }) => Boolean(condition?.evidence.length) && <Lines lines={condition!.evidence} />}
        />
      </Card>
      <Crashes crashes={incident.crashes} />
    </Page>
  );
}
