import type { ReactNode } from "react";
import { Card } from "./layout";

/** A Point's x runs from 0 at the left edge to 1 at the right edge. */
export type Point = [x: number, value: number];

interface Props {
  title: string;
  /** lines are the parts of one series, oldest first. The space between two parts stays empty. */
  lines: Point[][];
  format: (n: number) => string;
  /** mark is drawn as a dashed line. */
  mark?: number;
  /** stale reports that the last value no longer applies. */
  stale?: boolean;
  /** children are the caption. */
  children: ReactNode;
}

export function Chart({ title, lines, format, mark, stale, children }: Props) {
  const values = lines.flat().map(([, value]) => value);
  const top = 1.1 * Math.max(mark ?? 0, ...values) || 1;
  const y = (value: number) => 100 - (value * 100) / top;
  const current = stale ? "No recent data" : values.length > 0 ? format(values.at(-1)!) : "Measuring…";
  return (
    <Card title={title} actions={<strong>{current}</strong>}>
      <svg
        className="chart"
        viewBox="0 0 100 100"
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title}: ${current}`}
      >
        {mark !== undefined && <line x1={0} x2={100} y1={y(mark)} y2={y(mark)} />}
        {lines
          .filter((line) => line.length > 0)
          .map((line, i) => {
            const points = line.map(([x, value]) => `${x * 100},${y(value)}`).join(" ");
            return (
              <g key={i}>
                <polygon points={`${line[0]![0] * 100},100 ${points} ${line.at(-1)![0] * 100},100`} />
                <polyline points={points} />
              </g>
            );
          })}
      </svg>
      <small>{children}</small>
    </Card>
  );
}

interface ComparisonProps {
  title: string;
  /** series are at most three. Their values are those of the same intervals, which have equal lengths. */
  series: { name: string; values: number[] }[];
  /** top is the value at the upper edge. By default it fits the values. */
  top?: number;
  format: (n: number) => string;
  /** span labels the left and the right edge. */
  span: [string, string];
}

/** ComparisonChart draws several series on one scale. Their strokes differ in more than colour. */
export function ComparisonChart({ title, series, top, format, span }: ComparisonProps) {
  const scale = top ?? Math.ceil(Math.max(1, ...series.flatMap((s) => s.values)));
  const points = (values: number[]) =>
    values
      .map((value, i) => `${((i + 0.5) * 100) / values.length},${100 * (1 - Math.min(1, value / scale))}`)
      .join(" ");
  const peaks = series.map(({ name, values }) => `${name}: peak ${format(Math.max(0, ...values))}`).join(". ");
  return (
    <Card title={title} actions={<small>0 to {format(scale)}</small>}>
      <svg className="chart" viewBox="0 -3 100 106" preserveAspectRatio="none" role="img" aria-label={peaks}>
        {series.map(({ name, values }, i) => (
          <polyline key={name} className={`series-${i}`} points={points(values)} />
        ))}
      </svg>
      <div className="row">
        <small>{span[0]}</small>
        <small className="row end">{span[1]}</small>
      </div>
      <div className="row">
        {series.map(({ name }, i) => (
          <small key={name} className="row tight">
            <svg className="chart key" aria-hidden>
              <polyline className={`series-${i}`} points="0,5 24,5" />
            </svg>
            {name}
          </small>
        ))}
      </div>
    </Card>
  );
}
