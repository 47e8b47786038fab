import { useState } from "react";
import { polled, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Chart } from "../../components/Chart";
import { Empty, Load } from "../../components/Load";
import { bytes, count, num, sum } from "../../format";
import { cpuList } from "../node/model";
import type { TaskProps } from "./task";

/** Servers keep no history of single tasks: the charts cover the time since the page was opened, up to 5 minutes. */
const period = 2000;
const maxSamples = 150;

export function Usage({ alloc, task }: TaskProps) {
  const params = { path: { alloc_id: alloc.id } };
  const stats = useQuery("get", "/v1/allocs/{alloc_id}/stats", { params }, { ...polled(period), gcTime: 0 });
  const latest = stats.data?.tasks.find((t) => t.task === task);
  const [samples, setSamples] = useState<Api<"TaskStats">[]>([]);
  if (latest && latest.time !== samples.at(-1)?.time) setSamples([...samples, latest].slice(-maxSamples));

  const cpu = samples.slice(1).map((sample, i) => {
    const seconds = (Date.parse(sample.time) - Date.parse(samples[i]!.time)) / 1000;
    return Math.max(0, (parseFloat(sample.cpu_time) - parseFloat(samples[i]!.cpu_time)) / seconds); // a restart resets it
  });
  const cells = alloc.assignment?.tasks.find((t) => t.task === task)?.cells ?? [];
  return (
    <Load query={stats}>
      {() =>
        latest ? (
          <div className="columns">
            <Samples
              title="CPU"
              values={cpu}
              granted={sum(cells, (c) => c.cpu_milli / 1000 + cpuList(c.cpus).length)}
              format={(n) => `${count(n)} cores`}
            />
            <Samples
              title="Memory"
              values={samples.map((s) => num(s.memory_bytes))}
              granted={sum(cells, (c) => c.memory_mib) * 2 ** 20}
              format={bytes}
            />
          </div>
        ) : (
          <Empty>The task is not running, or its driver does not measure usage.</Empty>
        )
      }
    </Load>
  );
}

function Samples(props: { title: string; values: number[]; granted: number; format: (n: number) => string }) {
  const { title, values, granted, format } = props;
  const span = Math.max(15, values.length - 1);
  return (
    <Chart
      title={title}
      lines={[values.map((value, i) => [1 - (values.length - 1 - i) / span, value])]}
      format={format}
      mark={granted}
    >
      The last {(span * period) / 1000} seconds. The dashed line is the grant of {format(granted)}.
    </Chart>
  );
}
