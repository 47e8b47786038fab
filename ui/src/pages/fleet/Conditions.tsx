import { Link } from "wouter";
import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Card } from "../../components/layout";
import { byIndex, Table } from "../../components/Table";
import { time } from "../../format";
import { holderUrl } from "../../routes";

export const Lines = ({ lines }: { lines: string[] }) => lines.length > 0 && <pre tabIndex={0}>{lines.join("\n")}</pre>;

/** Holder links to the incident, maintenance or rebalancing policy "KIND/NAME" that holds a node. */
export const Holder = ({ owner }: { owner: string }) => <Link href={holderUrl(owner)}>{owner.replace("/", " ")}</Link>;

const HoldNotice = ({ hold, waiting }: { hold: Api<"NodeHold">; waiting?: string }) => (
  <div className={`notice ${hold.parked && !waiting ? "bad" : "warn"}`}>
    <p>
      Held by <Holder owner={hold.owner} /> since {time(hold.since)}.
      {hold.parked && (waiting ? ` The repair is waiting: ${waiting}.` : " The node needs an operator.")}
      {hold.cordoned && " It is ineligible until it is released."}
      {hold.overridden && " An operator has changed its drain or eligibility."}
    </p>
  </div>
);

/** ParkedIncident distinguishes a repair that resumes automatically from one that has stopped. */
function ParkedIncident({ hold, id }: { hold: Api<"NodeHold">; id: number }) {
  const { data } = useQuery("get", "/v1/incidents/{id}", { params: { path: { id } } });
  return <HoldNotice hold={hold} waiting={data?.state === "repairing" ? data.reason : undefined} />;
}

export function Hold({ hold }: { hold: Api<"NodeHold"> }) {
  const [kind, id] = hold.owner.split("/");
  return hold.parked && kind === "incident" ? (
    <ParkedIncident hold={hold} id={Number(id)} />
  ) : (
    <HoldNotice hold={hold} />
  );
}

function effectOf(c: Api<"NodeCondition">): string {
  if (c.widespread) return "Shared by most of the pool, so the node is a last resort";
  return c.stops_placement ? "Stops placement" : "Reported only";
}

/** Conditions lists a node's faults, and the checks that cannot run. */
export function Conditions({ node }: { node: Api<"Node"> }) {
  const rows = [
    ...node.conditions.map((c) => ({ ...c, effect: effectOf(c) })),
    ...node.unknown_conditions.map((c) => ({ ...c, effect: "Unknown: the check cannot run" })),
  ];
  const clear = (type: string) =>
    api.POST("/v1/nodes/{node_id}/conditions/clear", {
      params: { path: { node_id: node.id } },
      body: { types: [type] },
    });
  return (
    rows.length > 0 && (
      <Card title="Conditions">
        <Table
          rows={rows}
          id={(c) => c.type}
          empty=""
          columns={{
            Condition: (c) => <span className={`badge ${c.stops_placement ? "bad" : "warn"}`}>{c.type}</span>,
            Message: (c) => c.message,
            Effect: (c) => c.effect,
            Since: (c) => time(c.since),
            "": (c) =>
              c.latched && (
                <Action label="Clear" title={`Clear ${c.type}?`} need={["node-write"]} run={() => clear(c.type)}>
                  <p>This ends the condition without a reboot. A new kernel message starts it again.</p>
                </Action>
              ),
          }}
          details={(c) => c.evidence.length > 0 && <Lines lines={c.evidence} />}
        />
      </Card>
    )
  );
}

export const Crashes = ({ crashes }: { crashes: Api<"NodeCrash">[] }) =>
  crashes.length > 0 && (
    <Card title="Kernel crashes">
      <Table
        rows={crashes}
        id={byIndex}
        empty=""
        columns={{
          Time: (c) => time(c.time),
          Cause: (c) => c.title,
          Signature: (c) => <code>{c.signature}</code>,
          Kernel: (c) => c.kernel,
          Dump: (c) => c.path,
        }}
        details={(c) => <Lines lines={c.summary} />}
      />
    </Card>
  );
