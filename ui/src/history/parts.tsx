import { useState } from "react";
import type { Api } from "../api/types";
import { Warnings } from "../components/Load";
import { instant, time } from "../format";
import { useParam } from "../routes";

export const resultUrl = (id: string) => `/history/jobs/${encodeURIComponent(id)}`;

/** userName marks a token, so that its name is not mistaken for a user's. */
export const userName = (user?: Api<"Author">) =>
  user?.id.startsWith("token:") ? `token ${user.name}` : (user?.name ?? "");

export const projectName = (row: { namespace: string; namespace_deleted: boolean }) =>
  (row.namespace || "(cluster)") + (row.namespace_deleted ? " (deleted)" : "");

/** TextFilter edits a parameter of the URL. */
export function TextFilter({ param, label }: { param: string; label: string }) {
  const [value, set] = useParam(param);
  return <input aria-label={label} placeholder={label} value={value} onChange={(e) => set(e.target.value)} />;
}

/** midnight returns the start of a day in local time, or of a later one. It is undefined for an invalid date. */
function midnight(day: string, later = 0) {
  const date = new Date(`${day}T00:00`);
  date.setDate(date.getDate() + later);
  return Number.isNaN(date.getTime()) || day.length !== 10 ? undefined : date.toISOString();
}

/** usePeriod returns the period that Period selects. It includes its last day. */
export function usePeriod() {
  const [[from], [to]] = [useParam("from"), useParam("to")];
  return { since: midnight(from), until: midnight(to, 1) };
}

export function Period() {
  const [[from, setFrom], [to, setTo]] = [useParam("from"), useParam("to")];
  return (
    <>
      <label className="row tight">
        From <input type="date" value={from} onChange={(e) => setFrom(e.target.value)} />
      </label>
      <label className="row tight">
        To <input type="date" value={to} onChange={(e) => setTo(e.target.value)} />
      </label>
    </>
  );
}

/** Extent warns of the parts of a period that the server knows nothing about. */
export function Extent({ extent, since }: { extent?: Api<"HistoryExtent">; since?: string }) {
  const gaps = extent?.gaps.map((gap) => `The server lacks the history from ${time(gap.from)} to ${time(gap.to)}.`);
  const late = since !== undefined && instant(since) < instant(extent?.start);
  return <Warnings warnings={[...(late ? [`The history starts on ${time(extent?.start)}.`] : []), ...(gaps ?? [])]} />;
}

/** usePages holds the position in a list that is served newest first. A change of the query returns to its start. */
export function usePages(query: object) {
  const key = JSON.stringify(query);
  const [position, setPosition] = useState({ key, tokens: [] as string[] });
  const tokens = position.key === key ? position.tokens : [];
  const pager = (next: string) =>
    (tokens.length > 0 || next) && (
      <nav className="row end" aria-label="Pages of the history">
        <button disabled={tokens.length === 0} onClick={() => setPosition({ key, tokens: tokens.slice(0, -1) })}>
          Newer
        </button>
        <button disabled={!next} onClick={() => setPosition({ key, tokens: [...tokens, next] })}>
          Older
        </button>
      </nav>
    );
  return { page_token: tokens.at(-1), pager };
}
