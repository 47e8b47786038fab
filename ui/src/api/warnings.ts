import type { Paths } from "./types";

/** ReplyWarning is a warning in the reply to a change. `time` is that of its arrival. */
interface ReplyWarning {
  text: string;
  time: number;
}

let pending: ReplyWarning[] = [];
/** displayed has the texts of each component that shows warnings now. */
const displayed = new Set<string[]>();
const listeners = new Set<() => void>();

function update(next: ReplyWarning[]) {
  pending = next;
  listeners.forEach((listener) => listener());
}

/** replyWarnings holds the warnings of changes that no page or dialog has shown. */
export const replyWarnings = {
  get: () => pending,
  subscribe: (listener: () => void) => {
    listeners.add(listener);
    return () => void listeners.delete(listener);
  },
  /** dismiss drops the warnings that arrived before a time. */
  dismiss: (before = Infinity) => update(pending.filter(({ time }) => time >= before)),
  /** display takes over warnings until the returned function is called. */
  display: (texts: string[]) => {
    displayed.add(texts);
    if (pending.some(({ text }) => texts.includes(text))) update(pending.filter(({ text }) => !texts.includes(text)));
    return () => void displayed.delete(texts);
  },
};

const ownWarnings = (part: unknown) => {
  const { warning, warnings } = (part ?? {}) as { warning?: unknown; warnings?: unknown };
  if (typeof warning === "string" && warning) return [warning]; // a frame of a stream has one
  return Array.isArray(warnings) ? (warnings as string[]) : [];
};

/** collectWarnings reads the reply to a change and its direct parts. A node's hardware is no result of the call. */
export function collectWarnings(reply: object) {
  const parts = Object.entries(reply).flatMap(([name, part]: [string, unknown]) => (name === "hardware" ? [] : [part]));
  const known = [...pending.map(({ text }) => text), ...[...displayed].flat()];
  const texts = [...new Set([reply, ...parts].flatMap(ownWarnings))].filter((text) => !known.includes(text));
  if (texts.length > 0) update([...pending, ...texts.map((text) => ({ text, time: Date.now() }))]);
}

/** previews are the POST calls that change nothing, even without dry_run. */
export const previews = [
  "/v1/capacity/headroom",
  "/v1/history/replay",
  "/v1/jobs/plan",
  "/v1/jobs/validate",
] satisfies (keyof Paths)[];

type ReadsWithWarnings = {
  [P in keyof Paths]: Paths[P] extends {
    get: { responses: { 200: { content: { "application/json": { warnings: string[] } } } } };
  }
    ? P
    : never;
}[keyof Paths];

/**
 * ShownReads lists the reads whose pages show their warnings, and fails to compile when the schema gains another.
 * Those of /v1/health summarize, for callers without a token, what the list of problems has in full.
 */
export type ShownReads = Covers<
  | "/v1/ceph"
  | "/v1/health"
  | "/v1/machines/{machine}/sensors"
  | "/v1/nodes/{node_id}/drain/plan"
  | "/v1/stored-backups",
  ReadsWithWarnings
>;

type Covers<Listed, Found extends Listed> = Found;
