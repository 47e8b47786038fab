import { polled, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Canvas, Drawing, type Box } from "../../components/Drawing";
import { Card } from "../../components/layout";
import { byIndex, Table } from "../../components/Table";
import { count, duration, num, percent, ratio, seconds, sum } from "../../format";
import { jobUrl, resourceUrl, serviceUrl, volumeUrl } from "../../routes";

type PackObject = Api<"PackObject">;
type Call = Api<"ListCallsResponse">["calls"][number];

/** maxCalls limits the edges of the drawing. The table lists all calls. */
const maxCalls = 60;

/** columns places the kinds that are drawn. Callers share the first column with load balancers. */
const columns = new Map([
  ["load_balancer", 0],
  ["service", 1],
  ["job", 2],
  ["volume", 3],
]);

function urlOf(kind: string, namespace: string, name: string) {
  const urls: Record<string, typeof jobUrl> = { service: serviceUrl, job: jobUrl, volume: volumeUrl };
  return urls[kind]?.(namespace, name) ?? resourceUrl({ kind, namespace, name });
}

function callerOf({ caller }: Call): [kind: string, name: string] {
  if (caller?.load_balancer) return ["load_balancer", caller.load_balancer];
  if (caller?.peer) return ["peer", caller.peer];
  return caller?.job ? ["job", caller.job] : ["caller", "without identity"];
}

/** summarize returns the rate, errors and mean latency of calls. */
function summarize(calls: Call[]): string[] {
  const requests = sum(calls, (c) => c.requests);
  const waited = sum(calls, (c) => seconds(c.mean_latency) * num(c.requests));
  const share = (value: (c: Call) => string) => percent(ratio(sum(calls, value), requests));
  const rate = `${count(sum(calls, (c) => c.rate))} calls/s`;
  return requests > 0 ? [`${rate}, ${duration(`${waited / requests}s`)}`, `${share((c) => c.errors)} errors`] : [rate];
}

function layOut(namespace: string, objects: PackObject[], calls: Call[]) {
  const canvas = new Canvas();
  const box = (kind: string, ns: string, name: string, y: number, column = columns.get(kind) ?? 0): Box => {
    const is = (o: { namespace: string }, other: string) => o.namespace === ns && other === name;
    const object = objects.find((o) => o.kind === kind && is(o, o.name));
    const incoming = kind === "service" ? calls.filter((c) => is(c, c.service)) : [];
    return canvas.add(column, y, kind.replace("_", " "), ns && ns !== namespace ? `${ns}/${name}` : name, {
      id: `${column}/${kind}/${ns}/${name}`,
      href: columns.has(kind) ? urlOf(kind, ns, name) : undefined,
      state: object?.status ?? "",
      lines: [...(object?.detail ? [object.detail] : []), ...(incoming.length > 0 ? summarize(incoming) : [])],
    });
  };
  const drawn = objects.filter((o) => columns.has(o.kind));
  for (const o of drawn.toSorted((a, b) => columns.get(a.kind)! - columns.get(b.kind)!)) {
    const from = box(o.kind, o.namespace, o.name, 0);
    for (const [kind = "", name = ""] of o.uses.map((used) => used.split("/"))) {
      if (columns.has(kind)) canvas.edges.push({ from, to: box(kind, o.namespace, name, from.y) });
    }
  }
  for (const call of calls.slice(0, maxCalls)) {
    const to = box("service", call.namespace, call.service, 0);
    const [kind, name] = callerOf(call);
    const from = box(kind, call.caller?.namespace ?? "", name, to.y, 0);
    canvas.edges.push({ from, to, dashed: num(call.requests) === 0, title: summarize([call]).join(", ") });
    for (const job of call.jobs) canvas.edges.push({ from: to, to: box("job", call.namespace, job, to.y) });
  }
  return canvas;
}

interface Props {
  namespace: string;
  /** objects or service selects the calls. With neither, all calls of the namespace are shown. */
  objects?: PackObject[];
  service?: string;
}

/** Application draws load balancers, services, jobs and volumes, with the calls of the last minute. */
export function Application({ namespace, objects, service }: Props) {
  const measured = useQuery("get", "/v1/mesh/calls", { params: { query: { namespace } } }, polled(5000));
  const has = (ns: string | undefined, kind: string, name: string) =>
    ns === namespace &&
    (objects?.some((o) => o.kind === kind && o.name === name) ?? (kind === "service" && name === service));
  const calls = (measured.data?.calls ?? []).filter(
    (c) => (!objects && !service) || has(c.namespace, "service", c.service) || has(c.caller?.namespace, ...callerOf(c)),
  );
  const qualified = (ns: string | undefined, name: string) => (ns && ns !== namespace ? `${ns}/${name}` : name);
  if (calls.length === 0 && !objects?.length) return null;
  return (
    <Card title="Application">
      <Drawing label="Application" canvas={layOut(namespace, objects ?? [], calls)} />
      {calls.length > 0 && (
        <Table
          rows={calls}
          id={byIndex}
          empty=""
          columns={{
            Caller: (c) => `${callerOf(c)[0].replace("_", " ")} ${qualified(c.caller?.namespace, callerOf(c)[1])}`,
            Service: (c) => qualified(c.namespace, c.service),
            "Calls in the last minute": (c) => count(c.requests),
            Errors: (c) => count(c.errors),
            Denied: (c) => count(c.denied),
            "Mean latency": (c) => num(c.requests) > 0 && duration(c.mean_latency),
          }}
        />
      )}
    </Card>
  );
}
