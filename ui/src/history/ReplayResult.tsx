import type { Api } from "../api/types";
import { ComparisonChart } from "../components/Chart";
import { Card } from "../components/layout";
import { Empty, Warnings } from "../components/Load";
import { byIndex, Table } from "../components/Table";
import { count, percent, time } from "../format";
import { projectName } from "./parts";
import { describeError, figuresOf, outcomesOf, type Replay } from "./replay";

type Sample = Api<"ReplayOutcome">["samples"][number];

export function ReplayResult({ replay }: { replay: Replay }) {
  const [outcomes, figures] = [outcomesOf(replay), figuresOf(replay)];
  const projects = replay.recorded?.projects ?? [];
  const span: [string, string] = [time(replay.since), time(replay.until)];
  const chart = (title: string, value: (sample: Sample) => number, top?: number) => (
    <ComparisonChart
      title={title}
      series={outcomes.map(({ name, samples }) => ({ name, values: samples.map(value) }))}
      top={top}
      format={top ? percent : count}
      span={span}
    />
  );
  type Figure = [title: string, cell: (row: Api<"ReplayRow">) => string];
  const rows = projects.flatMap((_, i) =>
    outcomes.map((o, k) => ({ outcome: o.name, first: k === 0, ...o.projects[i]! })),
  );
  return (
    <>
      <Warnings warnings={replay.warnings} />
      {projects.length === 0 ? (
        <Empty>Nothing ran or waited in the period.</Empty>
      ) : (
        <>
          <Card title="Totals" actions={<small>{span.join(" to ")}</small>}>
            <p className="notice">{describeError(replay)}</p>
            <Table
              rows={Object.entries(figures)}
              id={byIndex}
              empty=""
              columns={{
                Figure: ([title]) => title,
                ...Object.fromEntries(outcomes.map((o) => [o.name, ([, cell]: Figure) => o.total && cell(o.total)])),
              }}
            />
          </Card>
          <div className="columns">
            {chart("Waiting instances", (s) => s.waiting)}
            {chart("CPU use", (s) => s.cpu_utilization, 1)}
            {chart("Memory use", (s) => s.memory_utilization, 1)}
            {figures["GPU use"] && chart("GPU use", (s) => s.gpu_utilization, 1)}
          </div>
          <Card title="By project">
            <Table
              rows={rows}
              id={byIndex}
              empty=""
              columns={{ Project: (row) => row.first && projectName(row), Outcome: (row) => row.outcome, ...figures }}
            />
          </Card>
        </>
      )}
    </>
  );
}
