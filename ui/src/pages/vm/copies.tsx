// Actions that create a VM or a template from a VM, a backup or the recycle bin.
import type { ReactNode } from "react";
import { useLocation } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { Action, Field, type Form } from "../../components/Action";
import { Card } from "../../components/layout";
import { useProgress } from "../../components/progress";
import { Table } from "../../components/Table";
import { instant, time } from "../../format";
import { vmUrl } from "../../routes";
import { FreezeField, NameField, PoolField } from "./fields";
import { allocOf, unplaced, type VmProps } from "./model";

const pathOf = (name: string, verb: string) => `/v1/vms/${encodeURIComponent(name)}/${verb}`;

/** creationWarnings returns the differences from its source that the VM of the current page was created with. */
export const creationWarnings = () => (history.state as { warnings?: string[] } | null)?.warnings ?? [];

interface CreateProps {
  label: string;
  title: string;
  namespace: string;
  obstacle?: string | false;
  request: (form: Form) => [path: string, body: object];
  children: ReactNode;
}

/** Create calls CloneVM or RestoreVM, and opens the new VM unless the user has left the page. */
function Create({ namespace, request, children, ...action }: CreateProps) {
  const [, navigate] = useLocation();
  const { stream, meter } = useProgress();
  const capability = useCan()("submit", namespace) ? "storage" : "submit";
  const run = async (form: Form) => {
    const [[path, body], page] = [request(form), location.pathname];
    const last = await stream<{ created?: Api<"CreatedVM"> }>(path, {
      ...body,
      namespace,
      stopped: Boolean(form("stopped")),
    });
    if (last?.created && location.pathname === page)
      navigate(vmUrl(namespace, last.created.name), { state: { warnings: last.created.warnings } });
  };
  return (
    <Action {...action} need={[capability, namespace]} run={run}>
      {children}
      <Field label="Leave it stopped" name="stopped" type="checkbox" />
      {meter}
    </Action>
  );
}

export const Clone = ({ vm, snapshot }: VmProps & { snapshot?: string }) => (
  <Create
    label="Clone"
    title={snapshot ? `Clone ${vm.name} from snapshot ${snapshot}` : `Clone ${vm.name}`}
    namespace={vm.namespace}
    obstacle={unplaced(vm)}
    request={(form) => [
      pathOf(vm.name, "clone"),
      { new_name: form("name"), snapshot, consistent: Boolean(form("consistent")) },
    ]}
  >
    <p>The clone has copies of all disks, the same settings, and its own identity and addresses.</p>
    <NameField label="Name of the clone" />
    {!snapshot && <FreezeField vm={vm} />}
  </Create>
);

interface RestoreProps {
  label: string;
  namespace: string;
  /** backup is a BackupRef. */
  backup: { id: string } & Record<string, string>;
  /** name is the default name. */
  name?: string;
  obstacle?: string;
}

/** RestoreAsVm creates a VM from a backup. */
export const RestoreAsVm = ({ backup, name, ...props }: RestoreProps) => (
  <Create
    {...props}
    title={`Create a VM from backup ${backup.id}`}
    request={(form) => [pathOf(form("name"), "restore"), { backup, pool: form("pool") }]}
  >
    <p>
      {name
        ? "Under its original name, a deleted VM gets its identity and addresses back. Under another, it is a copy."
        : "The copy has its own identity and addresses. The original is unaffected."}
    </p>
    <NameField label="Name of the new VM" defaultValue={name} />
    <PoolField name="pool" fallback="The original one" />
  </Create>
);

/** Template stores a VM's disks and size as an image of its namespace. */
export function Template({ vm }: VmProps) {
  const [, navigate] = useLocation();
  const { stream, meter } = useProgress();
  const { namespace, task } = vm;
  const capability = useCan()("storage", namespace) ? "image-push" : "storage";
  const run = async (form: Form) => {
    const [name, page] = [form("name"), location.pathname];
    const alloc = { alloc_id: allocOf(vm), task, consistent: Boolean(form("consistent")) };
    await stream(`/v1/images/${encodeURIComponent(name)}/capture`, {
      alloc,
      description: form("description"),
      template: true,
      namespace,
      private: true,
    });
    if (location.pathname === page) navigate(`/images?${new URLSearchParams({ namespace, q: name })}`);
  };
  return (
    <Action
      label="Save as template"
      title={`Save ${vm.name} as a template`}
      need={[capability, namespace]}
      obstacle={unplaced(vm)}
      run={run}
    >
      <p>
        A template is an image with the VM's disks, size and firmware. Remove secrets from the guest first: every VM
        that is created from it gets them.
      </p>
      <NameField label="Name of the template" />
      <Field label="Description" name="description" />
      <FreezeField vm={vm} />
      {meter}
    </Action>
  );
}

/** DeletedVms lists the VMs whose root disks are in the recycle bin, if there are any. */
export function DeletedVms({ namespace }: { namespace: string }) {
  const volumes =
    useQuery("get", "/v1/volumes", { params: { query: { namespace, deleted: true } } }).data?.volumes ?? [];
  const roots = volumes
    .toSorted((a, b) => instant(a.state?.delete_time) - instant(b.state?.delete_time))
    .flatMap(({ name, namespace, state }) => {
      const vm = /^(.+)\.root~/.exec(name)?.[1];
      return vm ? [[`${namespace}/${vm}`, { name: vm, namespace, state }] as const] : [];
    });
  const latest = [...new Map(roots).values()]; // only the last VM of a name can be restored
  if (latest.length === 0) return null;
  return (
    <Card title="Deleted VMs">
      <Table
        rows={latest}
        id={(vm) => `${vm.namespace}/${vm.name}`}
        empty=""
        columns={{
          Name: (vm) => vm.name,
          Namespace: (vm) => vm.namespace,
          Deleted: (vm) => time(vm.state?.delete_time),
          Expires: (vm) => time(vm.state?.expire_time) || "never",
          Actions: ({ name, namespace }) => (
            <Create
              label="Restore"
              title={`Restore VM ${name}`}
              namespace={namespace}
              request={() => [pathOf(name, "restore"), {}]}
            >
              <p>The VM gets its disks and settings back from the recycle bin.</p>
            </Create>
          ),
        }}
      />
    </Card>
  );
}
