// The figures and wording of a replay, as in `berth sim replay`.
import type { Api } from "../api/types";
import { count, money, num, percent, seconds } from "../format";

export type Replay = Api<"HistoryReplay">;
type Row = Api<"ReplayRow">;

/** outcomesOf returns the two or three outcomes of a replay, with their names. */
export const outcomesOf = ({ recorded, unchanged, changed }: Replay) =>
  Object.entries({ "As it was": recorded, Replayed: unchanged, "With the change": changed }).flatMap(
    ([name, outcome]) => (outcome ? [{ name, ...outcome }] : []),
  );

/** formatWait returns the two largest units of a number of seconds, such as "5 h 10 min". */
export function formatWait(wait: number): string {
  const [s, min] = [Math.round(wait), Math.round(wait / 60)];
  if (s < 60) return `${s} s`;
  return s < 3600 ? `${Math.floor(s / 60)} min ${s % 60} s` : `${count(Math.floor(min / 60))} h ${min % 60} min`;
}

/** figuresOf returns the figures that apply to a replay, by their titles. */
export function figuresOf(replay: Replay): Record<string, (row: Row) => string> {
  const totals = outcomesOf(replay).flatMap((outcome) => outcome.total ?? []);
  const counted = (key: "started" | "waiting" | "cancelled" | "interruptions") =>
    totals.some((total) => num(total[key]) > 0) && ((row: Row) => count(row[key]));
  const optional = (key: `${"cpu" | "memory" | "gpu"}_utilization` | "cost", format: (n: number) => string) =>
    totals.some((total) => key in total) && ((row: Row) => (key in row ? format(row[key]) : ""));
  const currency = replay.prices?.currency;
  const figures = {
    Started: counted("started"),
    "Still waiting": counted("waiting"),
    "Cancelled in the queue": counted("cancelled"),
    "Preempted or lost": counted("interruptions"),
    "Mean wait": (row: Row) => formatWait(seconds(row.mean_wait)),
    "Wait, p90": (row: Row) => formatWait(seconds(row.p90_wait)),
    "CPU use": optional("cpu_utilization", percent),
    "Memory use": optional("memory_utilization", percent),
    "GPU use": optional("gpu_utilization", percent),
    [currency ? `Cost (${currency})` : "Cost"]: optional("cost", money),
  };
  return Object.fromEntries(Object.entries(figures).flatMap(([title, cell]) => (cell ? [[title, cell]] : [])));
}

/** describeError says how far the simulation is from what happened, and whether the change's effect exceeds that. */
export function describeError(replay: Replay): string {
  const wait = (outcome?: Api<"ReplayOutcome">) => seconds(outcome?.total?.mean_wait);
  const off = Math.abs(wait(replay.unchanged) - wait(replay.recorded));
  const share = replay.wait_error === undefined ? "" : ` (${(100 * Math.abs(replay.wait_error)).toFixed(1)}%)`;
  const error = `The replay without a change misses the real mean wait by ${formatWait(off)}${share}.`;
  if (!replay.changed) return error;
  const effect = wait(replay.changed) - wait(replay.unchanged);
  const size = Math.abs(effect);
  if (size < 1) return `The change has no effect on the mean wait. ${error}`;
  if (size <= off) return `${error} The change's effect of ${formatWait(size)} is within that error.`;
  return `The change ${effect < 0 ? "shortens" : "lengthens"} the mean wait by ${formatWait(size)}. ${error}`;
}
