import { useEffect, useState, type ReactNode } from "react";
import { polled, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { count, duration, instant, mib, milli, seconds, time } from "../format";
import { useParam } from "../routes";
import { Chart, type Point } from "./Chart";
import { Empty, Load } from "./Load";

const day = 86400;
/** periods are in seconds. */
const periods: Record<string, number> = { "1h": 3600, "24h": day, "7d": 7 * day, "30d": 30 * day, "1y": 365 * day };
const options = polled(10_000);
/** minSteps is the width of a chart whose history has just begun. */
const minSteps = 10;

function usePeriod() {
  const [period] = useParam("period");
  return Object.hasOwn(periods, period) ? period : "1h";
}

const useWindow = () => `${periods[usePeriod()]}s`;

function Period() {
  const [current, [, set]] = [usePeriod(), useParam("period", "1h")];
  return (
    <div className="row end">
      {Object.keys(periods).map((period) => (
        <button key={period} aria-pressed={period === current} onClick={() => set(period)}>
          Last {period}
        </button>
      ))}
    </div>
  );
}

/** useNow returns the time, which advances as often as histories are polled. */
function useNow() {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), options.refetchInterval);
    return () => clearInterval(timer);
  }, []);
  return now;
}

interface SeriesProps<P> {
  title: string;
  step: string;
  points: P[];
  value: (point: P) => number;
  format: (n: number) => string;
}

/** Series draws each step as a level. It leaves gaps for steps without measurements. */
function Series<P extends { time: string }>({ title, step, points, value, format }: SeriesProps<P>) {
  const width = seconds(step) * 1000;
  const measuredUntil = instant(points.at(-1)?.time) + width;
  const end = Math.max(measuredUntil, useNow());
  const span = Math.max(minSteps * width, end - instant(points[0]?.time));
  const x = (t: number) => 1 - (end - t) / span;
  const lines: Point[][] = [];
  points.forEach((point, i) => {
    const start = instant(point.time);
    if (start - instant(points[i - 1]?.time) > width) lines.push([]);
    lines.at(-1)!.push([x(start), value(point)], [x(start + width), value(point)]);
  });
  return (
    <Chart title={title} lines={lines} format={format} stale={end - measuredUntil > 30_000}>
      Peak {format(Math.max(...points.map(value)))}. Averages over {duration(step)} since {time(points[0]?.time)}.
    </Chart>
  );
}

function UsageCharts({ prefix, step, points }: { prefix: string; step: string; points: Api<"UsagePoint">[] }) {
  if (points.length === 0) return null;
  const series = { step, points };
  const gpu = points.filter((p) => Object.hasOwn(p, "gpu_percent"));
  return (
    <div className="columns">
      <Series {...series} title={`${prefix}CPU use`} value={(p) => p.cpu_milli} format={(n) => `${milli(n)} cores`} />
      <Series {...series} title={`${prefix}Memory use`} value={(p) => p.memory_mib} format={mib} />
      {gpu.length > 0 && (
        <Series
          step={step}
          points={gpu}
          title={`${prefix}GPU use`}
          value={(p) => p.gpu_percent}
          format={(n) => `${Math.round(n)}%`}
        />
      )}
    </div>
  );
}

function TrafficCharts({ step, series: { service, points } }: { step: string; series: Api<"TrafficSeries"> }) {
  if (points.length === 0) return null;
  const series = { step, points, format: (n: number) => `${count(n)}/s` };
  return (
    <div className="columns">
      <Series {...series} title={`${service}: Requests`} value={(p) => p.requests_per_second} />
      <Series {...series} title={`${service}: Errors`} value={(p) => p.errors_per_second} />
    </div>
  );
}

function History(props: { series: { points: unknown[] }[]; children: ReactNode }) {
  if (props.series.every((s) => s.points.length === 0)) return <Empty>There are no measurements in this period.</Empty>;
  return props.children;
}

function useJobHistory(namespace: string, job: string) {
  const params = { path: { job }, query: { namespace, window: useWindow() } };
  return useQuery("get", "/v1/jobs/{job}/usage/history", { params }, options);
}

/** JobHistory shows the summed use of each group's instances, and the traffic to the job's services. */
export function JobHistory({ namespace, job }: { namespace: string; job: string }) {
  return (
    <>
      <Period />
      <Load query={useJobHistory(namespace, job)}>
        {({ step, usage, traffic }) => (
          <History series={[...usage, ...traffic]}>
            {usage.map(({ name, points }) => (
              <UsageCharts key={name} prefix={`${name}: `} step={step} points={points} />
            ))}
            {traffic.map((series) => (
              <TrafficCharts key={series.service} step={step} series={series} />
            ))}
          </History>
        )}
      </Load>
    </>
  );
}

export function NodeHistory({ id }: { id: string }) {
  const params = { path: { node_id: id }, query: { window: useWindow() } };
  const history = useQuery("get", "/v1/nodes/{node_id}/usage/history", { params }, options);
  return (
    <>
      <Period />
      <Load query={history}>
        {({ step, usage }) => (
          <History series={usage}>
            <UsageCharts prefix="" step={step} points={usage[0]?.points ?? []} />
          </History>
        )}
      </Load>
    </>
  );
}

/** ServiceHistory shows the traffic to a service, which the history of any of its jobs holds. */
export function ServiceHistory({ namespace, job, service }: { namespace: string; job: string; service: string }) {
  const { data } = useJobHistory(namespace, job);
  const series = data?.traffic.find((s) => s.service === service);
  return data && series && <TrafficCharts step={data.step} series={series} />;
}
