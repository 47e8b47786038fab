import { Link } from "wouter";
import type { Api } from "../../api/types";
import { Action } from "../../components/Action";
import { Badge, Card, Facts, Meter } from "../../components/layout";
import { byIndex, Table } from "../../components/Table";
import { allocName, duration, plural, time } from "../../format";
import { allocUrl, nodeUrl } from "../../routes";
import { changeSpec } from "./spec";

/** Spec and Status are parts of berth.v1.RebalancePolicy and RebalanceStatus, without their empty fields. */
interface Spec {
  goals?: string[];
  pool?: string;
  max_moves?: number;
  period?: string;
  cooldown?: string;
  dry_run?: boolean;
  paused?: boolean;
}

interface Status {
  message?: string;
  moves?: { move: Partial<Api<"Move">>; state?: string; error?: string; new_alloc_id?: string; time?: string }[];
  budget_used?: number;
  kept?: Record<string, number>;
}

export function Rebalancing({ resource }: { resource: Api<"Resource"> }) {
  const spec = (resource.spec ?? {}) as Spec;
  const { message, moves = [], budget_used: used = 0, kept = {} } = (resource.status?.details ?? {}) as Status;
  const pause = (
    <Action
      label={spec.paused ? "Resume" : "Pause"}
      need={["cluster-write"]}
      run={() => changeSpec(resource, { paused: !spec.paused })}
    />
  );
  return (
    <>
      <Card title="Policy" actions={pause}>
        {message && <p>{message}</p>}
        <Meter
          used={used}
          total={spec.max_moves}
          label={`${used} of ${plural(spec.max_moves ?? 0, "move")} within ${duration(spec.period)}`}
        />
        <Facts
          facts={{
            Goals: spec.goals?.join(", "),
            Pool: spec.pool ?? "all",
            Cooldown: duration(spec.cooldown),
            Mode: spec.paused ? <Badge status="paused" /> : spec.dry_run && "Dry run: moves are only proposed",
          }}
        />
        {Object.entries(kept).map(([reason, nodes]) => (
          <small key={reason}>
            {plural(nodes, "node")} kept: {reason}
          </small>
        ))}
      </Card>
      <Card title="Moves">
        <Table
          rows={moves.toReversed()}
          id={byIndex}
          empty="The policy has moved nothing."
          columns={{
            Instance: ({ move: { job = "", group = "", index = 0, alloc_id = "" }, new_alloc_id }) => (
              <Link href={allocUrl(new_alloc_id ?? alloc_id)}>{allocName({ job, group, index })}</Link>
            ),
            State: (m) => <Badge status={m.state ?? "pending"} />,
            From: ({ move }) => <Link href={nodeUrl(move.from_node_id ?? "")}>{move.from_node}</Link>,
            To: ({ move }) => <Link href={nodeUrl(move.to_node_id ?? "")}>{move.to_node}</Link>,
            Method: ({ move }) => (move.live ? "live migration" : "restart"),
            Reason: ({ move }) => move.reason,
            Time: (m) => time(m.time),
          }}
          details={(m) => m.error}
        />
      </Card>
    </>
  );
}
