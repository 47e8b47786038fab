import { Link } from "wouter";
import { polled, useQuery } from "../api/client";
import { Badge, Page, Tabs } from "../components/layout";
import { Filter, listOptions, Search, useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { byId, Table } from "../components/Table";
import { time } from "../format";
import { useParam } from "../routes";
import { runTime } from "./FinishedJob";
import { ObjectHistory } from "./ObjectHistory";
import { Extent, Period, resultUrl, TextFilter, usePages, usePeriod, userName } from "./parts";

export function HistoryPage({ tab }: { tab?: string }) {
  const namespace = useNamespace();
  return (
    <Page title="History">
      <Tabs base="/history" names={["Events", "Jobs"]} current={tab} />
      {tab === "jobs" ? <FinishedJobs namespace={namespace} /> : <ObjectHistory namespace={namespace} />}
    </Page>
  );
}

function FinishedJobs({ namespace }: { namespace: string }) {
  const [[search], [user], [result]] = [useParam("q"), useParam("user"), useParam("result")];
  const selected = { namespace, search, user, result, page_size: 50, ...usePeriod() };
  const { page_token, pager } = usePages(selected);
  const params = { query: { ...selected, page_token } };
  const query = useQuery("get", "/v1/history/jobs", { params }, { ...listOptions, ...polled(5000) });
  return (
    <>
      <div className="row">
        <Search label="Search finished jobs" />
        <TextFilter param="user" label="User or token" />
        <Filter param="result" options={["succeeded", "failed", "stopped"]} />
        <Period />
      </div>
      <Load query={query}>
        {({ jobs, extent, next_page_token }) => (
          <div className="card stack">
            <Extent extent={extent} since={selected.since} />
            <Table
              rows={jobs}
              id={byId}
              empty={next_page_token ? "No match in this part of the history." : "No finished jobs match."}
              columns={{
                Job: (j) => <Link href={resultUrl(j.id)}>{j.name}</Link>,
                Namespace: (j) => j.namespace,
                User: (j) => userName(j.user),
                Result: (j) => <Badge status={j.result} />,
                Finished: (j) => time(j.finish_time),
                Ran: runTime,
                Reason: (j) => j.reason && (j.last?.reason || j.reason),
              }}
            />
            {pager(next_page_token)}
          </div>
        )}
      </Load>
    </>
  );
}
