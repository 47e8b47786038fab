import { keepPreviousData, useQuery as useFetch } from "@tanstack/react-query";
import { useEffect } from "react";
import { Link } from "wouter";
import { api, onDemand, result } from "../../api/client";
import type { Api } from "../../api/types";
import { Card, Facts } from "../../components/layout";
import { Advice, Load } from "../../components/Load";
import { NodeLink } from "../../components/NodeLink";
import { byIndex, Table } from "../../components/Table";
import { count } from "../../format";
import { useParam } from "../../routes";
import { Obstacles } from "../job/Explanation";
import { useObjectUrl } from "../Problems";
import { verdicts, type Failure } from "./failures";

interface Props {
  namespace: string;
  domain: "host" | "rack";
  name: string;
  /** listed is the failure in the periodic report. The simulation is repeated only when that changes. */
  listed?: Failure;
}

const impactLabels = { fails: "lost", unknown: "unknown", survives: "note" };

/** FailureDetails simulates one failure, and shows all its impacts with their reasons and remedies. */
export function FailureDetails({ namespace, domain, name, listed }: Props) {
  const [, select] = useParam(domain);
  const query = useFetch({
    ...onDemand,
    queryKey: ["failure", namespace, domain, name, listed],
    queryFn: ({ signal }) =>
      result(api.GET("/v1/capacity", { params: { query: { namespace, [domain]: name } }, signal })),
    placeholderData: keepPreviousData,
  });
  useEffect(() => {
    scrollTo(0, 0);
  }, []);
  return (
    <Card title={`If ${domain} ${name} fails`} actions={<button onClick={() => select("")}>Close</button>}>
      <Load query={query}>{({ failures }) => failures.map((f, i) => <Impacts key={i} failure={f} />)}</Load>
    </Card>
  );
}

function Impacts({ failure: f }: { failure: Failure }) {
  const urlOf = useObjectUrl();
  const effect = (impact: Api<"FailureImpact">) => {
    const href = urlOf(impact);
    return href ? <Link href={href}>{impact.summary}</Link> : impact.summary;
  };
  return (
    <>
      <Facts
        facts={{
          Node: f.node_id && <NodeLink id={f.node_id} name={f.name} />,
          Pool: f.node_pool,
          Rack: f.rack,
          Hosts: f.hosts > 0 && count(f.hosts),
          "Instances restarted elsewhere": count(f.restarted),
          "Not restarted": count(f.stranded),
          Preempted: count(f.preempted),
        }}
      />
      <Table
        rows={f.impacts}
        id={byIndex}
        empty="Nothing is lost."
        columns={{
          Verdict: ({ verdict }) => (
            <span className={`badge ${verdict === "survives" ? "" : verdicts[verdict].tone}`}>
              {impactLabels[verdict]}
            </span>
          ),
          Effect: effect,
          Cause: (impact) => impact.reason,
          "Next step": (impact) => <Advice text={impact.remedy} namespace={impact.namespace} />,
        }}
        details={({ explanation }) =>
          explanation && (
            <details className="obstacles">
              <summary>Why no other node takes it</summary>
              <Obstacles why={explanation} />
            </details>
          )
        }
      />
      {f.more_impacts > 0 && <small>{count(f.more_impacts)} more are not listed. Select a project to see them.</small>}
    </>
  );
}
