import { Link } from "wouter";
import type { Api } from "../../api/types";
import { Card, Facts } from "../../components/layout";
import { Advice } from "../../components/Load";
import { NodeLink } from "../../components/NodeLink";
import { byIndex, Table } from "../../components/Table";
import { count, plural } from "../../format";

/** Explanation shows why a group's instances cannot be placed. It is empty if they all can. */
export function Explanation({ outcome }: { outcome: Api<"GroupOutcome"> }) {
  const why = outcome.explanation;
  if (!why) return null;
  return (
    <Card title={`${plural(outcome.wanted - outcome.placed, "instance")} of ${outcome.group} cannot be placed`}>
      <Obstacles why={why} />
    </Card>
  );
}

/** Obstacles shows what an instance needs, which checks reject the nodes, and what the closest nodes lack. */
export function Obstacles({ why }: { why: Api<"Explanation"> }) {
  return (
    <div className="stack">
      <Facts
        facts={{
          "Needs per instance": why.needs,
          "Nodes evaluated": why.nodes > 0 && count(why.nodes),
          "Queue position": why.queue_place > 0 && (
            <Link href="/queue">
              {why.queue_place} of {why.queue_length}
            </Link>
          ),
        }}
      />
      <div className="columns">
        <Table
          rows={why.failed}
          id={byIndex}
          empty="No node was rejected."
          columns={{ "Rejected by": (f) => f.detail || f.check, Nodes: (f) => count(f.nodes) }}
        />
        <Table
          rows={why.nearest}
          id={byIndex}
          empty="No node comes close."
          columns={{
            "Closest node": (n) => <NodeLink id={n.node_id} name={n.node} />,
            Lacks: (n) =>
              n.shortfalls.map((s, i) => (
                <p key={i}>
                  {s.text} <small className="remedy">{s.held_by.join("; ")}</small>
                </p>
              )),
          }}
        />
      </div>
      {why.remedies.length > 0 && (
        <div className="notice warn">
          <strong>Suggestions</strong>
          <ul>
            {why.remedies.map((remedy) => (
              <li key={remedy}>
                <Advice text={remedy} />
              </li>
            ))}
          </ul>
        </div>
      )}
    </div>
  );
}
