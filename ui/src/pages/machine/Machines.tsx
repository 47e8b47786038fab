import { Link, useLocation } from "wouter";
import { api, useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Action, Choice, Field, type Form } from "../../components/Action";
import { Badge, Page } from "../../components/layout";
import { Filter, listOptions, NoRows, Pager, Search, useList } from "../../components/lists";
import { Load } from "../../components/Load";
import { byId, Table } from "../../components/Table";
import { allocName } from "../../format";
import { jobUrl, machineUrl } from "../../routes";
import { WaitingConductors } from "./Conductors";

export function MachineStatus({ machine }: { machine: Api<"Machine"> }) {
  return (
    <span className="row tight">
      <Badge status={machine.phase} />
      {machine.quarantine && <Badge status="quarantined" />}
      {machine.maintenance && <Badge status="maintenance" />}
    </span>
  );
}

export const Owner = ({ owner }: { owner: Api<"MachineOwner"> }) => (
  <Link href={jobUrl(owner.namespace, owner.job)}>{allocName(owner)}</Link>
);

export function Machines() {
  const machines = useQuery(
    "get",
    "/v1/machines",
    { params: { query: useList(["name", "class", "spec.zone", "spec.bmc"], "phase") } },
    listOptions,
  );
  return (
    <Page title="Machines" actions={<Enroll />}>
      <WaitingConductors />
      <div className="row">
        <Search label="Search machines" />
        <Filter
          param="phase"
          options={["enrolled", "inspecting", "cleaning", "available", "deploying", "active", "retained", "adopted"]}
        />
      </div>
      <Load query={machines}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.machines}
              id={byId}
              empty={<NoRows noun="machines" hint="Enroll a bare-metal server by its BMC address." />}
              columns={{
                Name: (m) => <Link href={machineUrl(m.name)}>{m.name}</Link>,
                Phase: (m) => <MachineStatus machine={m} />,
                Step: (m) => m.operation?.progress?.step,
                Power: (m) => m.power,
                Class: (m) => m.class,
                Zone: (m) => m.spec?.zone,
                Owner: (m) => m.owner && <Owner owner={m.owner} />,
              }}
              sortBy={{ Name: (m) => m.name, Phase: (m) => m.phase, Owner: (m) => m.owner && allocName(m.owner) }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </Page>
  );
}

function Enroll() {
  const [, navigate] = useLocation();
  const enroll = async (form: Form) => {
    const spec = {
      bmc: form("bmc"),
      username: form("username"),
      boot_mac: form("mac"),
      zone: form("zone"),
      insecure_tls: Boolean(form("insecure")),
    };
    await api.POST("/v1/machines", {
      body: { name: form("name"), spec, password: form("password"), mode: form("mode") },
    });
    navigate(machineUrl(form("name")));
  };
  return (
    <Action label="Enroll" tone="primary" title="Enroll a machine" need={["admin"]} run={enroll}>
      <Field label="Name" name="name" required />
      <Field label="BMC address" name="bmc" required placeholder="ipmi://HOST or redfish://HOST" />
      <Field label="BMC user" name="username" required autoComplete="off" />
      <Field label="BMC password" name="password" type="password" required autoComplete="new-password" />
      <Field label="Do not verify the BMC's TLS certificate" name="insecure" type="checkbox" />
      <Field label="MAC address of the interface that netboots" name="mac" required placeholder="aa:bb:cc:dd:ee:ff" />
      <Field label="Zone" name="zone" placeholder="default" />
      <Choice
        label="Existing system"
        name="mode"
        options={{ keep: "Reboot to inspect it, and keep the data on its disks", adopt: "Adopt it without a reboot" }}
      />
    </Action>
  );
}
