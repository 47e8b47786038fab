import { useMutation } from "@tanstack/react-query";
import { useContext, useState } from "react";
import { Link, useLocation } from "wouter";
import { result, useQuery } from "../../api/client";
import { CallerContext, useCan } from "../../auth/session";
import { Caution, Checks, Choice, Field, formOf, optionsOf, type Form } from "../../components/Action";
import { Card, Page } from "../../components/layout";
import { Empty, ErrorBox, Load, Warnings } from "../../components/Load";
import { NamespaceChoice, useNamespaceChoice, useWorkloadDefaults, type Namespaces } from "../../components/namespace";
import { useProgress } from "../../components/progress";
import { Rows } from "../../components/Rows";
import { vmUrl } from "../../routes";
import { useCloudImages } from "../CloudImages";
import { WithPublicAddress } from "./ClosedAddress";
import {
  DiskFields,
  diskFrom,
  GibField,
  NameField,
  NetworkFields,
  networkFrom,
  page_size,
  PoolField,
  SizeFields,
  sizeFrom,
  useImages,
  useNames,
} from "./fields";
import { saveKey } from "./keys";
import { createResource, deleteResource, fromGib } from "./model";

export function NewVm() {
  const choice = useNamespaceChoice("submit");
  return (
    <Page title="Create a VM">
      <Load query={choice.query}>
        {() =>
          choice.namespace ? (
            <VmForm choice={choice} />
          ) : choice.usable.length > 0 ? (
            <NamespaceChoice choice={choice} />
          ) : (
            <Empty>Creating a VM requires the submit capability in a namespace.</Empty>
          )
        }
      </Load>
    </Page>
  );
}

/** withoutDefaults omits empty values, so that the stored spec has only what the user chose. */
const withoutDefaults = (spec: object) =>
  JSON.parse(
    JSON.stringify(spec, (_, value: unknown) =>
      Array.isArray(value) && value.length === 0 ? undefined : value || undefined,
    ),
  ) as object;

function specOf(form: Form, keys: string[]) {
  const root = {
    size_mib: fromGib(form("root.size")),
    pool: form("root.pool"),
    encrypted: Boolean(form("root.encrypted")),
  };
  const texts = ["image", "iso", "driver_iso", "os", "firmware", "user", "user_data"];
  const flags = ["public_ip", "tpm", "protected"];
  const spec = withoutDefaults({
    ...Object.fromEntries(texts.map((name) => [name, form(name)])),
    ...Object.fromEntries(flags.map((name) => [name, Boolean(form(name))])),
    ...sizeFrom(form),
    gpus: Number(form("gpus")),
    disks: [
      ...(Object.values(root).some(Boolean) ? [{ name: "root", ...root }] : []),
      ...form.all("disk").map((at) => diskFrom(form, at)),
    ],
    mounts: form.all("mount").map((at) => ({
      volume: form(`${at}volume`),
      destination: form(`${at}destination`),
      read_only: Boolean(form(`${at}read_only`)),
    })),
    networks: form.all("network").map((at) => networkFrom(form, at)),
    ssh_keys: keys,
  });
  return form("balloon") ? { ...spec, balloon: form("balloon") === "yes" } : spec;
}

function VmForm({ choice }: { choice: Namespaces }) {
  const [, navigate] = useLocation();
  const { namespace } = choice;
  const { stream, meter } = useProgress();
  const stored = useImages(namespace).disks;
  const create = useMutation({
    mutationFn: async ({ form, accepted }: { form: Form; accepted: string[] }) => {
      const [name, image, key] = [form("name"), form("image"), form("key").trim()];
      const keyName = form("key_name") || name;
      if (image && !stored.includes(image))
        await stream("/v1/cloud-images/{name}/download", { name: image, namespace, private: true });
      // A dry run needs the image. It omits the new key, which is saved only after the confirmation.
      const { warnings } = await result(createResource("vm", namespace, name, specOf(form, form.all("keys")), true));
      if (warnings.some((warning) => !accepted.includes(warning))) return new Caution(warnings);
      const keyIsNew = key && (await saveKey(namespace, keyName, key));
      try {
        await createResource("vm", namespace, name, specOf(form, [...form.all("keys"), ...(key ? [keyName] : [])]));
      } catch (error) {
        if (keyIsNew) await deleteResource("ssh_key", namespace, keyName).catch(() => undefined); // report the first error
        throw error;
      }
      return vmUrl(namespace, name);
    },
  });
  const warnings = create.data instanceof Caution ? create.data.warnings : [];
  return (
    <form
      className="stack narrow"
      onSubmit={(event) => {
        event.preventDefault();
        create.mutate(
          { form: formOf(event.currentTarget), accepted: warnings },
          { onSuccess: (outcome) => outcome instanceof Caution || navigate(outcome) },
        );
      }}
    >
      <Card title="Basics">
        <div className="tiles">
          <NameField autoFocus />
          <NamespaceChoice choice={choice} />
        </div>
        <Source key={namespace} namespace={namespace} />
        <SizeFields />
      </Card>
      <Card title="Disks">
        <div className="tiles">
          <GibField label="Root disk size (GiB)" name="root.size" placeholder="Default for the image" />
          <PoolField label="Root disk pool" name="root.pool" fallback="Default" />
        </div>
        <Field label="Encrypt the root disk" name="root.encrypted" type="checkbox" />
        <Rows name="disk" noun="Data disk" initial={0}>
          {(at) => <DiskFields at={at} />}
        </Rows>
      </Card>
      <Mounts key={`mounts/${namespace}`} namespace={namespace} />
      <Networks key={`networks/${namespace}`} namespace={namespace} />
      <Login key={`login/${namespace}`} namespace={namespace} />
      <details className="card">
        <summary>More settings</summary>
        <div className="stack">
          <div className="tiles">
            <Choice
              label="Operating system"
              name="os"
              options={{ "": "That of the image, or Linux", linux: "Linux", windows: "Windows" }}
            />
            <Choice
              label="Firmware"
              name="firmware"
              options={{ "": "Default", bios: "BIOS", uefi: "UEFI", "secure-boot": "UEFI with Secure Boot" }}
            />
            <Field label="GPUs" name="gpus" type="number" min={1} max={64} placeholder="Those of the size" />
            <Choice
              label="Memory balloon"
              name="balloon"
              options={{ "": "If the pool overcommits memory", yes: "Yes", no: "No" }}
            />
          </div>
          <Field label="Add a TPM" name="tpm" type="checkbox" />
          <Field label="Protect from deletion" name="protected" type="checkbox" />
          <label>
            User data for cloud-init
            <textarea name="user_data" rows={4} spellCheck={false} />
          </label>
        </div>
      </details>
      <Warnings warnings={warnings} />
      <ErrorBox error={create.error} />
      {meter}
      <div className="row">
        <button className="primary" disabled={create.isPending}>
          {warnings.length > 0 ? "Confirm" : "Create"}
        </button>
      </div>
    </form>
  );
}

function Source({ namespace }: { namespace: string }) {
  const [source, setSource] = useState("image");
  const { disks, templates, isos } = useImages(namespace);
  const mayDownload = useCan()("image-push", namespace);
  const catalogue = useCloudImages().data?.images.filter((i) => mayDownload && !disks.includes(i.name)) ?? [];
  const images = {
    "": "Choose an image",
    ...Object.fromEntries(disks.map((name) => [name, templates.includes(name) ? `${name} (template)` : name])),
    ...Object.fromEntries(catalogue.map((i) => [i.name, `${i.name} (download: ${i.description})`])),
  };
  return (
    <>
      <div className="tiles">
        <Choice
          label="Start from"
          options={{ image: "An image or template", iso: "An installer ISO" }}
          value={source}
          onChange={(e) => setSource(e.target.value)}
        />
        {source === "image" && <Choice label="Image" name="image" required options={images} />}
        {source === "iso" && (
          <>
            <Choice label="ISO" name="iso" required options={{ "": "Choose an ISO", ...optionsOf(isos) }} />
            <Choice label="Driver ISO" name="driver_iso" options={{ "": "None", ...optionsOf(isos) }} />
          </>
        )}
      </div>
      <small>
        Upload your own on the <Link href={`/images?${new URLSearchParams({ namespace })}`}>Images</Link> page.
      </small>
    </>
  );
}

function Mounts({ namespace }: { namespace: string }) {
  const { data } = useQuery("get", "/v1/volumes", { params: { query: { namespace, page_size } } });
  const shared = data?.volumes.filter((v) => v.spec?.shared).map((v) => v.name) ?? [];
  if (shared.length === 0) return null;
  return (
    <Card title="Shared volumes">
      <small>A VM that mounts a shared volume cannot migrate live.</small>
      <Rows name="mount" noun="Mount" initial={0}>
        {(at) => (
          <>
            <div className="tiles">
              <Choice label="Volume" name={`${at}volume`} required options={optionsOf(shared)} />
              <Field label="Mount point" name={`${at}destination`} required placeholder="/mnt/data" />
            </div>
            <Field label="Read-only" name={`${at}read_only`} type="checkbox" />
          </>
        )}
      </Rows>
    </Card>
  );
}

function Networks({ namespace }: { namespace: string }) {
  const { network: preferred = "default", security_groups } = useWorkloadDefaults(namespace);
  const networks = useNames("network", namespace).toSorted((a, b) => Number(b === preferred) - Number(a === preferred));
  // A VM without connections joins the default network, so the form shows that one.
  const initial = networks[0] === preferred ? 1 : 0;
  return (
    <Card title="Networks">
      {networks.length === 0 ? (
        <p>
          The namespace has no networks, so the VM uses NAT behind its host's address. Reach it with{" "}
          <code>berth ssh</code>.
        </p>
      ) : (
        <WithPublicAddress namespace={namespace}>
          <small>
            The first connection provides the default route.
            {initial === 0 && " Without one, the VM uses NAT behind its host's address."}
          </small>
          <Rows key={[initial, preferred, security_groups].join()} name="network" noun="Connection" initial={initial}>
            {(at) => <NetworkFields namespace={namespace} networks={networks} at={at} current={{ security_groups }} />}
          </Rows>
        </WithPublicAddress>
      )}
    </Card>
  );
}

function Login({ namespace }: { namespace: string }) {
  const user = useContext(CallerContext)?.user;
  return (
    <Card title="Login">
      <Checks
        legend="Saved SSH keys"
        name="keys"
        values={useNames("ssh_key", namespace)}
        empty="The namespace has no saved keys."
      />
      <Field
        label="New public key"
        name="key"
        placeholder="The content of ~/.ssh/id_ed25519.pub"
        defaultValue={user?.ssh_keys[0] ?? user?.directory_ssh_keys[0]}
        spellCheck={false}
      />
      <div className="tiles">
        <Field label="Save the new key as" name="key_name" placeholder="The VM's name" />
        <Field label="User" name="user" placeholder="The image's own user" />
      </div>
      <small>cloud-init applies these at the first boot.</small>
    </Card>
  );
}
