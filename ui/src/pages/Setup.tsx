import type { ReactNode } from "react";
import { Link } from "wouter";
import { useQuery } from "../api/client";
import { useCan } from "../auth/session";
import { Badge, Card } from "../components/layout";
import { kindUrl } from "../routes";

/** useNames returns the names of the first objects of a kind, or undefined until they have loaded. */
const useNames = (kind: string) =>
  useQuery("get", "/v1/search", { params: { query: { kind, limit: 2 } } }).data?.results.map((found) => found.name);

/** Setup shows an operator the steps from an empty cluster to its first workload. */
export function Setup() {
  const isOperator = useCan()("cluster-write");
  // The list omits the jobs of resources, such as those that the steps create.
  const params = { query: { namespace: "*", page_size: 1 } };
  const jobs = useQuery("get", "/v1/jobs", { params }, { enabled: isOperator }).data?.jobs;
  return isOperator && jobs?.length === 0 && <Steps />;
}

function Steps() {
  const [nodes, pools, networks] = [useNames("node"), useNames("storage_pool"), useNames("external_network")];
  const [namespaces, images, vms] = [useNames("namespace"), useNames("image"), useNames("vm")];
  const targets = useNames("backup_target");
  if (!nodes || !pools || !targets || !networks || !namespaces || !images || !vms) return null;
  if (vms.length > 0) return null; // the list of jobs omits VMs too
  const steps: [title: string, done: boolean, text: ReactNode][] = [
    [
      "Add a host",
      nodes.length > 0,
      <>
        Run <code>berth cluster token create</code>, and then <code>berth cluster join</code> on each host.
      </>,
    ],
    [
      "Add shared storage",
      pools.some((name) => name !== "local"),
      <>
        Volumes then survive the loss of a host. Run <code>berth storage enable</code> to use the hosts' empty disks, or{" "}
        <Link href={`${kindUrl("storage_pool")}/new`}>connect existing storage</Link>. Optional.
      </>,
    ],
    [
      "Turn on backups",
      targets.length > 0,
      <>
        <Link href={`${kindUrl("backup_target")}/new`}>Add a backup target</Link>. Every project and the cluster itself
        then get nightly backups. Keep the target's password, and the output of{" "}
        <code>berth operator snapshot passphrase</code>, outside the cluster.
      </>,
    ],
    [
      "Provide public addresses",
      networks.length > 0,
      <>
        Run <code>berth network enable</code>, and then{" "}
        <Link href={`${kindUrl("external_network")}/new`}>add an external network</Link>. Optional.
      </>,
    ],
    [
      "Create a project",
      namespaces.some((name) => name !== "default"),
      <>
        A <Link href="/projects">project</Link> gives a team its own quota and members. Optional.
      </>,
    ],
    [
      "Add a VM image",
      images.length > 0,
      <>
        <Link href="/images/catalogue">Download a cloud image</Link> or <Link href="/images">upload your own</Link>.
        Only VMs need one.
      </>,
    ],
    [
      "Run a workload",
      false,
      <>
        Start <Link href="/vms/new">a VM</Link>, <Link href="/new/container">a container</Link> or{" "}
        <Link href="/catalogue">an application from the catalogue</Link>.
      </>,
    ],
  ];
  const next = steps.find(([, done]) => !done)![0];
  return (
    <Card title="Set up the cluster">
      <ol className="steps">
        {steps.map(([title, done, text]) => (
          <li key={title} aria-current={title === next && "step"}>
            <b>{title}</b> {done ? <Badge status="done" /> : title === next && <Badge status="next" />}
            {!done && <p>{text}</p>}
          </li>
        ))}
      </ol>
    </Card>
  );
}
