// The wording and grouping of the failure check, as in `berth capacity`.
import type { Api } from "../../api/types";
import { count, plural } from "../../format";

export type Report = Api<"CapacityReport">;
export type Failure = Api<"FailureOutcome">;
type Verdict = Failure["verdict"];
type Counts = Api<"FailureCounts"> | undefined;

export const verdicts = {
  fails: { label: "not survived", tone: "bad" },
  unknown: { label: "unknown", tone: "warn" },
  survives: { label: "survived", tone: "good" },
} satisfies Record<Verdict, object>;

export const totalOf = (c: Counts) => (c ? c.survives + c.unknown + c.fails : 0);

export const worstOf = (...counts: Counts[]): Verdict =>
  counts.some((c) => c?.fails) ? "fails" : counts.some((c) => c?.unknown) ? "unknown" : "survives";

/** describeCounts summarizes the failures of all hosts or racks. It is empty if there are none. */
export function describeCounts(counts: Counts, noun: string): string {
  if (!counts || totalOf(counts) === 0) return "";
  const { fails, unknown } = counts;
  if (fails + unknown === 0) return `Everything survives the loss of any one ${noun}.`;
  const of = (n: number) => `${count(n)} of ${plural(totalOf(counts), noun)}`;
  const sentences = [
    fails > 0 && `For ${of(fails)}, a failure would lose something.`,
    unknown > 0 && `The result is unknown for ${of(unknown)}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}

export const summaryOf = ({ hosts, racks }: Report) =>
  `${describeCounts(hosts, "host")} ${describeCounts(racks, "rack")}`.trim();

export const toneOf = ({ hosts, racks }: Report) => verdicts[worstOf(hosts, racks)].tone;

/** marginProblems returns the sorted IDs of the health problems that the failure check has raised. */
export const marginProblems = (problems: Api<"HealthProblem">[]) =>
  problems.flatMap((p) => (p.check === "failover" ? p.id : [])).sort();

const maxLines = 3;

/** linesOf describes a failure without naming its host or rack. It omits remarks. */
export function linesOf({ impacts, more_impacts, preempted }: Failure): string[] {
  const harmful = impacts.filter((impact) => impact.verdict !== "survives");
  if (harmful.length === 0) return [`Everything restarts elsewhere${preempted ? ", by preempting other work" : ""}.`];
  const lines = harmful.slice(0, maxLines).map(({ summary, reason }) => (reason ? `${summary}: ${reason}` : summary));
  // Impacts are sorted worst first, so only remarks follow a remark.
  const more = harmful.length - lines.length + (harmful.length === impacts.length ? more_impacts : 0);
  return more > 0 ? [...lines, `and ${count(more)} more`] : lines;
}

function groupBy(failures: Failure[], keyOf: (failure: Failure) => string) {
  const groups = new Map<string, Failure[]>();
  for (const failure of failures) {
    const key = keyOf(failure);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key)!.push(failure);
  }
  return [...groups];
}

/** byResult groups the hosts, and the racks, whose failures have equal results. It keeps their order. */
export const byResult = (failures: Failure[]) =>
  groupBy(failures, (f) => [f.domain, ...linesOf(f)].join("\n")).map(([key, members]) => ({ key, members }));

const { compare } = new Intl.Collator("en", { numeric: true });

/** byRack returns each rack's hosts and its own failure, sorted by name. The hosts without a rack come last. */
export const byRack = (failures: Failure[]) =>
  groupBy(failures, (f) => (f.domain === "rack" ? f.name : f.rack))
    .map(([name, members]) => ({
      name,
      rack: members.find((f) => f.domain === "rack"),
      hosts: members.filter((f) => f.domain === "host").sort((a, b) => compare(a.name, b.name)),
    }))
    .sort((a, b) => Number(!a.name) - Number(!b.name) || compare(a.name, b.name));

/** describeRoom returns how many more VMs fit, without and with the failure margin. */
export function describeRoom(room: Api<"Headroom">) {
  const text = (n: number | undefined, more: boolean) =>
    n === undefined ? "Unknown" : `${more ? "At least " : ""}${count(n)}`;
  return {
    now: text(room.fits, room.fits_more),
    withMargin: room.fits === 0 ? "0" : text(room.fits_with_margin, room.fits_more_with_margin),
  };
}
