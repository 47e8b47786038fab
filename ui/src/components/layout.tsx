import type { ReactNode } from "react";
import { Link, useSearch } from "wouter";
import { percent, ratio } from "../format";

interface Section {
  title: string;
  actions?: ReactNode;
  children: ReactNode;
}

export function Page({ title, status, actions, children }: Section & { status?: ReactNode }) {
  return (
    <>
      <title>{`${title} · Berth`}</title>
      <header className="row">
        <h1>{title}</h1>
        {status}
        <div className="row end">{actions}</div>
      </header>
      {children}
    </>
  );
}

export function Card({ title, actions, children }: Section) {
  return (
    <section className="card stack" aria-label={title}>
      <header className="row">
        <h2>{title}</h2>
        <div className="row end">{actions}</div>
      </header>
      {children}
    </section>
  );
}

/** Facts lists named values, and omits empty ones. */
export function Facts({ facts }: { facts: Record<string, ReactNode> }) {
  return (
    <dl className="facts">
      {Object.entries(facts).map(
        ([name, value]) =>
          (value || value === 0) && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

/** Tabs links to base/NAME for each lower-cased name. The first tab is base itself. */
export function Tabs({ base, names, current }: { base: string; names: string[]; current?: string }) {
  const kept = [...new URLSearchParams(useSearch())].filter(([name]) => ["namespace", "task"].includes(name));
  const query = kept.length > 0 ? `?${new URLSearchParams(kept)}` : "";
  return (
    <nav className="tabs" aria-label="Sections">
      {names.map((name, i) => {
        const tab = i === 0 ? undefined : name.toLowerCase();
        return (
          <Link key={name} href={(tab ? `${base}/${tab}` : base) + query} aria-current={tab === current && "page"}>
            {name}
          </Link>
        );
      })}
    </nav>
  );
}

const tones = {
  good: "running ready healthy successful succeeded complete started active available on leader ok passing allowed resolved cleared done deployed connected up primary passed",
  warn: "skipped invited degraded restarting starting not-ready blocked deleting pending waiting preparing initializing paused suspended ineligible draining disconnected unknown simulated canary maintenance retained rescue warning at-max metrics-missing open joining slow repairing moving cancelling changing throttled importing restoring creating migrating stopping rebooting updating incomplete waking installing returning",
  bad: "crash-looping failing failed timed-out lost down unhealthy panicked quarantined unreachable unavailable conflict critical unschedulable dropped refused stalled incompatible interrupted missing unaggregated diverged",
};

export const toneOf = (status: string) =>
  Object.entries(tones).find(([, words]) => words.split(" ").includes(status.replace(" ", "-")))?.[0] ?? "";

export const Badge = ({ status }: { status: string }) => <span className={`badge ${toneOf(status)}`}>{status}</span>;

type Amount = number | string | undefined;

export function Meter({ used, total, label }: { used: Amount; total: Amount; label: string }) {
  const share = percent(Math.min(1, ratio(used, total)));
  return (
    <div className="meter">
      <div className="bar" role="meter" aria-label={label} aria-valuenow={parseInt(share)}>
        <span style={{ width: share }} />
      </div>
      <small>{label}</small>
    </div>
  );
}
