import { useQuery as useFetch } from "@tanstack/react-query";
import { Link } from "wouter";
import { api, onDemand, result } from "../../api/client";
import { time } from "../../format";
import { useProblems } from "../Problems";
import { marginProblems, summaryOf, toneOf } from "./failures";

const [reloadMs, retryMs] = [600_000, 30_000];

/**
 * CapacityLine is the failure check of the whole cluster in one line. The report is large, so it is reloaded rarely,
 * and when the health report shows that a pool has lost or regained its margin. The Capacity page shows its errors.
 */
export function CapacityLine() {
  const health = useProblems("*");
  const { data, error } = useFetch({
    ...onDemand,
    queryKey: ["capacity", marginProblems(health.data?.problems ?? [])],
    queryFn: ({ signal }) => result(api.GET("/v1/capacity", { params: { query: { namespace: "*" } }, signal })),
    enabled: health.isFetched,
    refetchInterval: ({ state }) => (state.error ? retryMs : reloadMs),
  });
  const report = error ? undefined : data;
  const summary = report ? summaryOf(report) : error && "The failure check has no current result.";
  if (!summary) return null;
  return (
    <div className={`notice ${report && !health.isError ? toneOf(report) : ""}`}>
      <p>
        {summary} <Link href="/capacity?namespace=*">Show the capacity</Link>
      </p>
      {report && <small>As of {time(report.check_time)}.</small>}
    </div>
  );
}
