import { Link } from "wouter";
import { polled, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { useCan } from "../auth/session";
import { Badge, Card, Page } from "../components/layout";
import { useNamespace } from "../components/lists";
import { Advice, Load } from "../components/Load";
import { byId, Table } from "../components/Table";
import { count, time } from "../format";
import { jobUrl, kindUrl, machineUrl, packUrl, resourceUrl, vmUrl, volumeUrl } from "../routes";
import { needOf, useKinds } from "./resource/kind";

type Problem = Api<"HealthProblem">;

type Subject = Pick<Problem, "kind" | "namespace" | "name">;

const shown = 50;

/** pages has the objects whose page is not that of a resource. */
const pages: Record<string, ((p: Subject) => string) | undefined> = {
  job: (p) => jobUrl(p.namespace, p.name),
  machine: (p) => machineUrl(p.name),
  namespace: () => "/backups",
  node: (p) => `/nodes?${new URLSearchParams({ from: p.name })}`,
  node_pool: () => "/nodes",
  pack: (p) => packUrl(p.namespace, p.name),
  storage_pool: () => "/volumes",
  vm: (p) => (p.name.includes("/") ? "/backups" : vmUrl(p.namespace, p.name)),
  volume: (p) => volumeUrl(p.namespace, p.name),
};

/** useObjectUrl returns a function that finds the page of an object, or returns false if the user has none. */
export function useObjectUrl() {
  const [can, kinds] = [useCan(), useKinds().data?.kinds ?? []];
  const readable = (p: Subject) =>
    kinds.some((k) => k.name === p.kind && can(...needOf(k.read_capability, p.namespace)));
  return (p: Subject) => pages[p.kind]?.(p) ?? (readable(p) && resourceUrl(p));
}

/** showCommand returns the command that shows no more than the page of a problem's object. */
function showCommand({ kind, namespace, name }: Problem) {
  const flag = namespace && ` -n ${namespace}`;
  if (kind === "job") return `berth status${flag} ${name}`;
  return ["vm", "volume", "pack", "node", "machine", "network"].includes(kind)
    ? `berth ${kind} status${flag} ${name}`
    : `berth describe${flag} ${kind} ${name}`;
}

function NextStep({ problem: p, href }: { problem: Problem; href: string | false }) {
  if (href && p.next_step === showCommand(p))
    return (
      <Link href={href}>
        Open {p.kind === "vm" ? "VM" : p.kind.replaceAll("_", " ")} {p.name}
      </Link>
    );
  return <Advice text={p.next_step} namespace={p.namespace} />;
}

export const ProblemsPage = () => (
  <Page title="Problems">
    <Problems namespace={useNamespace()} />
  </Page>
);

/** useProblems polls the health report. */
export function useProblems(namespace: string) {
  // Without a leader, only a stale read is answered.
  const server = useQuery("get", "/v1/health", {}, { ...polled(5000), retry: false });
  const stale = server.isError || server.data?.healthy === false;
  return useQuery("get", "/v1/problems", { params: { query: { namespace, stale } } }, polled(5000));
}

/** Problems lists what `berth health` does, for one namespace or for all that the user can read. */
export function Problems({ namespace = "*" }: { namespace?: string }) {
  const query = useProblems(namespace);
  const hrefOf = useObjectUrl();
  const actions = (
    <>
      <Link className="button" href={kindUrl("notification")}>
        Notifications
      </Link>
      <Link className="button" href={kindUrl("silence")}>
        Silences
      </Link>
    </>
  );
  return (
    <Card title="Problems" actions={actions}>
      <Load query={query}>
        {({ problems, critical, warnings, silenced, cluster }) => (
          <>
            <Table
              rows={problems.slice(0, shown)}
              id={byId}
              empty={cluster || namespace !== "*" ? "No problems." : "No problems in your namespaces."}
              columns={{
                Severity: (p) => <Badge status={p.silenced_by ? "silenced" : p.severity} />,
                Problem: (p) => {
                  const href = hrefOf(p);
                  return href ? <Link href={href}>{p.summary}</Link> : p.summary;
                },
                Cause: (p) => <Advice text={p.cause} namespace={p.namespace} />,
                "Next step": (p) => <NextStep problem={p} href={hrefOf(p)} />,
                Since: (p) => time(p.since),
              }}
            />
            {problems.length > shown && (
              <small>
                These are the worst {shown} of {count(critical + warnings + silenced)} problems. List more with{" "}
                <code>berth health</code>.
              </small>
            )}
          </>
        )}
      </Load>
    </Card>
  );
}
