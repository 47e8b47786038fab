import { useQuery as useFetch } from "@tanstack/react-query";
import { Link } from "wouter";
import { api, result, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Checks, Choice, Field, optionsOf, type Form } from "../../components/Action";
import { Card, Facts } from "../../components/layout";
import { Load } from "../../components/Load";
import { byName, Table } from "../../components/Table";
import { mib, num } from "../../format";
import { volumeUrl } from "../../routes";
import { ClosedAddress } from "./ClosedAddress";
import { disconnectObstacle, publicAddressObstacle } from "./connections";
import {
  BusField,
  DiskFields,
  diskFrom,
  EditAction,
  GibField,
  NameField,
  NetworkFields,
  networkFrom,
  page_size,
  SizeFields,
  sizeFrom,
  useImages,
  useResources,
  useRouters,
} from "./fields";
import { describeMemory } from "./memory";
import { allocOf, fromGib, jobOf, restoring, sizeOf, type VmInfo, type VmProps } from "./model";

/** Settings shows a VM's definition, with the actions that change it. */
export const Settings = ({ vm }: VmProps) => (
  <>
    <div className="columns">
      <Hardware vm={vm} />
      <Access vm={vm} />
    </div>
    <Disks vm={vm} />
    <Networks vm={vm} />
  </>
);

/** useResource returns the resource of a VM that is not part of a job. */
function useResource({ kind, name, namespace }: VmInfo) {
  const params = { path: { kind: "vm", name }, query: { namespace } };
  return useQuery("get", "/v1/resources/{kind}/{name}", { params }, { enabled: kind === "vm" }).data;
}

function Hardware({ vm }: VmProps) {
  const resource = useResource(vm);
  const { balloon } = (resource?.resolved ?? {}) as { balloon?: boolean };
  const actions = (
    <>
      <EditAction vm={vm} label="Resize" title={`Resize ${vm.name}`} change={(form) => sizeFrom(form, vm)}>
        <SizeFields vm={vm} />
      </EditAction>
      <EditAction
        vm={vm}
        label="Change ISO"
        title={`CD-ROM drive of ${vm.name}`}
        change={(form) => ({ iso: form("iso") === vm.iso ? undefined : form("iso"), boot: form("boot") })}
      >
        <IsoFields vm={vm} />
      </EditAction>
      {vm.iso && <EditAction vm={vm} label="Eject" change={() => ({ iso: "" })} />}
      {resource && (
        <EditAction
          vm={vm}
          label={balloon ? "Disable balloon" : "Enable balloon"}
          change={() => ({ balloon: !balloon })}
        />
      )}
    </>
  );
  return (
    <Card title="Hardware" actions={actions}>
      <Facts
        facts={{
          Size: sizeOf(vm),
          Memory: describeMemory(vm),
          "Memory balloon": resource && (balloon ? "yes" : "no"),
          "Operating system": vm.os,
          ISO: vm.iso || "none",
          "Declared power state": vm.power,
        }}
      />
    </Card>
  );
}

function IsoFields({ vm }: VmProps) {
  const options = { "": "None", ...optionsOf([vm.iso, ...useImages(vm.namespace).isos].filter(Boolean)) };
  return (
    <>
      <Choice label="ISO" name="iso" options={options} defaultValue={vm.iso} />
      <Choice label="Boot first from" name="boot" options={{ "": "Unchanged", iso: "The ISO", disk: "The disk" }} />
    </>
  );
}

function Access({ vm }: VmProps) {
  const actions = (
    <>
      <ResetLogin vm={vm} />
      <EditAction
        vm={vm}
        label={vm.protected ? "Unprotect" : "Protect"}
        change={() => ({ protected: !vm.protected })}
      />
    </>
  );
  const target = `${vm.user && `${vm.user}@`}${vm.name}`;
  return (
    <Card title="Access" actions={actions}>
      <Facts
        facts={{
          SSH: (
            <code>
              berth ssh -namespace {vm.namespace} {/[[\]]/.test(target) ? `'${target}'` : target}
            </code>
          ),
          "Protected from deletion": vm.protected ? "yes" : "no",
        }}
      />
    </Card>
  );
}

function ResetLogin({ vm }: VmProps) {
  const saved = useResources("ssh_key", vm.namespace);
  const run = (form: Form) => {
    const chosen = saved.filter((key) => form.all("saved").includes(key.name));
    const keys = [
      ...chosen.map((key) => (key.spec as { public_key?: string }).public_key ?? ""),
      ...form("keys").split("\n"),
    ];
    return api.POST("/v1/allocs/{alloc_id}/login", {
      params: { path: allocOf(vm) },
      body: {
        task: vm.task,
        user: form("user"),
        password: form("password"),
        ssh_keys: keys.map((key) => key.trim()).filter(Boolean),
        replace_keys: Boolean(form("replace")),
      },
    });
  };
  return (
    <Action
      label="Reset login"
      title={`Set a password or SSH keys in ${vm.name}`}
      need={["exec", vm.namespace]}
      obstacle={vm.state !== "running" && "The VM is not running"}
      run={run}
    >
      <Field label="User" name="user" required defaultValue={vm.user} autoComplete="off" />
      <Field label="New password" name="password" type="password" placeholder="Unchanged" autoComplete="new-password" />
      <Checks
        legend="Saved keys to authorize"
        name="saved"
        values={saved.map(byName)}
        empty="The namespace has no saved keys."
      />
      <label>
        Other public keys, one per line
        <textarea name="keys" rows={2} spellCheck={false} />
      </label>
      <Field label="Remove the user's other keys" name="replace" type="checkbox" />
      <small>The guest must run qemu-guest-agent.</small>
    </Action>
  );
}

function Disks({ vm }: VmProps) {
  const attach = (form: Form) => ({
    add_disks: [
      { name: form("name"), volume: form("volume"), bus: form("bus"), read_only: Boolean(form("read_only")) },
    ],
  });
  const actions = (
    <>
      <EditAction
        vm={vm}
        label="Add disk"
        title={`Add a disk to ${vm.name}`}
        change={(form) => ({ add_disks: [diskFrom(form)] })}
      >
        <DiskFields />
      </EditAction>
      <EditAction vm={vm} label="Attach volume" title={`Attach a volume to ${vm.name}`} change={attach}>
        <VolumeFields vm={vm} />
      </EditAction>
    </>
  );
  return (
    <Card title="Disks" actions={actions}>
      <Table
        rows={vm.disks}
        id={byName}
        empty="The VM has no disks."
        columns={{
          Name: byName,
          Size: (d) => (num(d.size_mib) > 0 ? mib(d.size_mib) : ""),
          Storage: (d) => d.pool || d.storage || (d.volume ? "" : "the host"),
          Volume: (d) => d.volume && <Link href={volumeUrl(vm.namespace, d.volume)}>{d.volume}</Link>,
          Bus: (d) => d.bus,
          Notes: (d) => <DiskNotes vm={vm} disk={d} />,
          Actions: (d) => <DiskActions vm={vm} disk={d} />,
        }}
      />
    </Card>
  );
}

function DiskNotes({ vm, disk }: VmProps & { disk: Api<"VMDiskInfo"> }) {
  const params = { path: { name: disk.volume }, query: { namespace: vm.namespace } };
  const { data } = useQuery("get", "/v1/volumes/{name}", { params }, { enabled: Boolean(disk.volume) });
  const notes = [disk.attached && "attached", disk.read_only && "read-only", data?.spec?.encrypted && "encrypted"];
  return notes.filter(Boolean).join(", ");
}

function VolumeFields({ vm }: VmProps) {
  const { data } = useQuery("get", "/v1/volumes", {
    params: { query: { namespace: vm.namespace, page_size } },
  });
  const free = data?.volumes.filter(
    (v) => v.spec?.content === "disk" && !v.state?.vm && !vm.disks.some((d) => d.volume === v.name),
  );
  return (
    <>
      <Choice label="Volume" name="volume" required options={optionsOf(free?.map(byName) ?? [])} />
      {free?.length === 0 && <small>The namespace has no other disk volumes.</small>}
      <NameField label="Disk name" />
      <BusField />
      <Field label="Read-only" name="read_only" type="checkbox" />
    </>
  );
}

function DiskActions({ vm, disk }: VmProps & { disk: Api<"VMDiskInfo"> }) {
  const { name, attached } = disk;
  const size = num(disk.size_mib) / 1024;
  const verb = attached ? "Detach" : "Remove";
  return (
    <div className="row">
      {!(attached && vm.kind === "vm") && !disk.read_only && (
        <EditAction
          vm={vm}
          label="Grow"
          title={`Grow disk ${name}`}
          change={(form) => ({ grow_disks: { [name]: fromGib(form("size"))! } })}
        >
          <p>A disk cannot shrink afterwards. Grow its partition and file system in the guest.</p>
          <GibField label="Size (GiB)" name="size" required min={size} defaultValue={size} />
        </EditAction>
      )}
      {name !== "root" && (
        <EditAction
          vm={vm}
          label={verb}
          tone="danger"
          title={`${verb} disk ${name}?`}
          obstacle={(vm.protected && !attached && "The VM is protected") || restoring(vm)}
          change={() => ({ remove_disks: [name] })}
        >
          <p>
            Unmount the disk in the guest first.{" "}
            {attached
              ? `Volume ${disk.volume} remains.`
              : vm.kind === "vm" && "Its volume moves to the recycle bin, and is destroyed when its retention expires."}
          </p>
        </EditAction>
      )}
    </div>
  );
}

/** declared returns a VM's connections as its owner wrote them. VMInfo does not tell fixed addresses from assigned ones. */
async function declared(vm: VmInfo) {
  const { kind, name, namespace } = vm;
  if (kind === "vm") {
    const params = { path: { kind, name }, query: { namespace } };
    const { spec } = await result(api.GET("/v1/resources/{kind}/{name}", { params }));
    return (spec as Partial<Api<"VM">>).networks ?? [];
  }
  const group = (await jobOf(vm)).groups.find((g) => g.name === vm.group);
  return group?.network?.attachments.map((a) => ({ ...a, name: a.network })) ?? [];
}

function ConnectionFields({ vm, network }: VmProps & { network: string }) {
  // A cached response would put outdated values into the fields.
  const query = useFetch({ queryKey: ["connections", vm.namespace, vm.name], queryFn: () => declared(vm), gcTime: 0 });
  return (
    <Load query={query}>
      {(all) => (
        <NetworkFields namespace={vm.namespace} networks={[network]} current={all.find((n) => n.name === network)} />
      )}
    </Load>
  );
}

const connect = (form: Form) => ({ set_networks: [networkFrom(form)] });

function Networks({ vm }: VmProps) {
  const { namespace } = vm;
  const networks = useResources("network", namespace);
  const routers = useRouters(namespace);
  const resource = useResource(vm);
  const others = networks.map(byName).filter((name) => !vm.networks.some((n) => n.name === name));
  const need = ["network", namespace] as const;
  const actions = (
    <>
      <EditAction
        vm={vm}
        label="Connect"
        title={`Connect ${vm.name} to a network`}
        obstacle={others.length === 0 && "The namespace has no other network"}
        change={connect}
      >
        <NetworkFields namespace={namespace} networks={others} />
      </EditAction>
      {vm.kind === "vm" &&
        (vm.public_address ? (
          <EditAction
            key="release"
            vm={vm}
            label="Release public address"
            tone="danger"
            title={`Release ${vm.public_address}?`}
            need={need}
            change={() => ({ public_ip: false })}
          >
            <p>The VM can no longer be reached at this address, and another VM may get it.</p>
          </EditAction>
        ) : (
          <EditAction
            key="add"
            vm={vm}
            label="Add public address"
            need={need}
            obstacle={publicAddressObstacle(vm.networks[0]?.name, networks, routers)}
            change={() => ({ public_ip: true })}
          />
        ))}
    </>
  );
  return (
    <Card title="Networks" actions={actions}>
      {vm.public_address && <ClosedAddress vm={vm} />}
      <Table
        rows={vm.networks}
        id={byName}
        empty={vm.kind === "vm" ? "The VM uses NAT behind its host's address." : "The VM is on no tenant network."}
        columns={{
          Network: byName,
          Addresses: (n) => n.addresses.join(", "),
          MAC: (n) => n.mac,
          "Security groups": (n) => n.security_groups.join(", ") || "none",
          Actions: ({ name }) => (
            <div className="row">
              <EditAction vm={vm} label="Edit" title={`Connection to network ${name}`} change={connect}>
                <ConnectionFields vm={vm} network={name} />
              </EditAction>
              <EditAction
                vm={vm}
                label="Disconnect"
                tone="danger"
                title={`Disconnect ${vm.name} from ${name}?`}
                obstacle={disconnectObstacle(vm.networks.length, resource?.spec)}
                change={() => ({ remove_networks: [name] })}
              >
                <p>The VM loses its connections and addresses on this network.</p>
              </EditAction>
            </div>
          ),
        }}
      />
    </Card>
  );
}
