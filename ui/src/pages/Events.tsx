import { useState } from "react";
import { Link } from "wouter";
import { maxEvents, useEventLog, type Event } from "../api/eventLog";
import { Badge, Page } from "../components/layout";
import { Filter, Search, useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { byIndex, Table } from "../components/Table";
import { allocName, instant, shortId, time } from "../format";
import { allocUrl, jobUrl, machineUrl, nodeUrl, resourceUrl, serviceUrl, useParam } from "../routes";

const jobTopics = ["job", "alloc", "evaluation", "deployment", "service"];
const otherTopics = ["node", "machine", "resource", "namespace", "reservation", "image", "volume", "variable"];

interface Summary {
  name: string;
  href?: string;
  status?: string;
  details?: string;
}

/** summarize describes the object of an event as it was after the change. */
function summarize(event: Event): Summary {
  const { job, alloc, node, service, machine, resource, volume } = event;
  const step = event.evaluation ?? event.deployment;
  if (job) {
    const status = job.stopped ? "stopped" : job.status === "dead" ? "finished" : job.status;
    return { name: job.name, href: jobUrl(job.namespace, job.name), status, details: `version ${job.version}` };
  }
  if (alloc) {
    const last = alloc.tasks.flatMap((t) => t.events).sort((a, b) => instant(b.time) - instant(a.time))[0];
    const reason =
      alloc.status_reason || alloc.desired_reason || [last?.type, last?.message].filter(Boolean).join(", ");
    const details = `on ${alloc.node_name}${reason ? `: ${reason}` : ""}`;
    return {
      name: `${allocName(alloc)} ${shortId(alloc.id)}`,
      href: allocUrl(alloc.id),
      status: alloc.status,
      details,
    };
  }
  if (step) {
    const details = step.status_reason || event.evaluation?.trigger.replace("_", " ");
    return { name: step.job, href: jobUrl(step.namespace, step.job), status: step.status, details };
  }
  if (service) {
    const [href, status] = [serviceUrl(service.namespace, service.service), service.ready ? "ready" : "not ready"];
    return { name: `${service.service} on ${allocName(service)}`, href, status, details: service.reason };
  }
  if (node) return { name: node.name, href: nodeUrl(node.id), status: node.status, details: node.status_reason };
  if (machine) {
    const details = machine.quarantine?.problem?.reason ?? machine.operation?.progress?.step;
    return { name: machine.name, href: machineUrl(machine.name), status: machine.phase, details };
  }
  if (resource)
    return { name: `${resource.kind} ${resource.name}`, href: resourceUrl(resource), details: resource.status?.reason };
  if (volume) return { name: volume.name, status: volume.status, details: volume.status_reason };
  return { name: event.image?.name ?? event.key };
}

export function Events() {
  return (
    <Page title="Events">
      <EventLog namespace={useNamespace()} job="" />
    </Page>
  );
}

/** EventLog shows recent changes in a namespace, or those of one job. */
export function EventLog({ namespace, job }: { namespace: string; job: string }) {
  const [[topic], [search]] = [useParam("topic"), useParam("q")];
  const [paused, setPaused] = useState(false);
  const log = useEventLog({ namespace, job, topic }, paused);
  const matches = ({ name, status, details }: Summary) =>
    [name, status, details].join(" ").toLowerCase().includes(search.toLowerCase());
  return (
    <>
      <div className="row">
        <Search label="Search events" />
        <Filter param="topic" options={job ? jobTopics : [...jobTopics, ...otherTopics]} />
        <button aria-pressed={paused} onClick={() => setPaused(!paused)}>
          Pause
        </button>
        <small>Up to {maxEvents} recent changes. Servers keep no long-term history.</small>
      </div>
      <Load query={log}>
        {(events) => (
          <div className="card">
            <Table
              rows={events.map((event) => ({ event, ...summarize(event) })).filter(matches)}
              id={byIndex}
              empty="No recent events match."
              columns={{
                Time: ({ event }) => time(event.time),
                Event: ({ event }) => `${event.topic} ${event.type}`,
                ...(namespace === "*" && { Namespace: ({ event }: { event: Event }) => event.namespace }),
                Object: ({ name, href }) => (href ? <Link href={href}>{name}</Link> : name),
                Status: ({ status }) => status && <Badge status={status} />,
                Details: ({ details }) => details,
              }}
            />
          </div>
        )}
      </Load>
    </>
  );
}
