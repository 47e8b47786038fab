import { Link, useLocation } from "wouter";
import { useQuery } from "../../api/client";
import type { Api } from "../../api/types";
import { Field, type Form } from "../../components/Action";
import { Card, Page } from "../../components/layout";
import { Empty, Load } from "../../components/Load";
import { NamespaceChoice, useNamespaceChoice } from "../../components/namespace";
import { byName, Table } from "../../components/Table";
import { packUrl } from "../../routes";
import { usePackDirectory } from "./files";
import { Progress, useOperation } from "./operation";
import { Values, type Inputs } from "./Values";

export const useCatalogue = () => useQuery("get", "/v1/catalogue", {}, { staleTime: Infinity, meta: { polled: true } });

const categoryOf = (pack: Api<"PackInfo">) => pack.manifest?.category || "Other";

/** Catalogue lists the built-in packs, or installs the named one. */
export function Catalogue({ name }: { name?: string }) {
  return (
    <Page title={name ? `Install ${name}` : "Catalogue"}>
      <Load query={useCatalogue()}>
        {({ packs }) => {
          if (!name) return <Categories packs={packs} />;
          const info = packs.find((pack) => pack.name === name);
          return info ? <Install info={info} /> : <Empty>The catalogue has no such pack.</Empty>;
        }}
      </Load>
    </Page>
  );
}

function Categories({ packs }: { packs: Api<"PackInfo">[] }) {
  return [...new Set(packs.map(categoryOf))].sort().map((category) => (
    <Card key={category} title={category}>
      <Table
        rows={packs.filter((pack) => categoryOf(pack) === category)}
        id={byName}
        empty=""
        columns={{
          Pack: (pack) => <Link href={`/catalogue/${encodeURIComponent(pack.name)}`}>{pack.name}</Link>,
          Version: (pack) => pack.manifest?.version,
          Description: (pack) => pack.manifest?.description,
        }}
      />
    </Card>
  ));
}

export const Readme = ({ info }: { info: Api<"PackInfo"> }) =>
  info.readme && (
    <details className="card">
      <summary>Manual</summary>
      <pre tabIndex={0} className="scroll">
        {info.readme}
      </pre>
    </details>
  );

/** UploadPack installs a pack from a directory of the user's computer. */
export function UploadPack() {
  const { pack, field } = usePackDirectory("Directory of the pack, which contains pack.hcl");
  return (
    <Page title="Install your own pack">
      <div className="card">{field}</div>
      {pack && <Install key={pack.info.name} {...pack} />}
    </Page>
  );
}

function Install({ info, files }: { info: Api<"PackInfo">; files?: Api<"PackFile">[] }) {
  const operation = useOperation();
  const [, navigate] = useLocation();
  const choice = useNamespaceChoice("submit");
  const { namespace } = choice;
  const install = async ({ uploads, ...inputs }: Inputs, form: Form) => {
    const [name, page] = [form("name"), location.pathname];
    const done = await operation.run(
      "/v1/packs/{name}/change",
      {
        name,
        operation: "install",
        namespace,
        ...(files ? { files, source: "upload" } : { catalogue: info.name }),
        ...inputs,
      },
      uploads,
    );
    if (done && !inputs.dry_run && location.pathname === page) navigate(packUrl(namespace, name));
  };
  return (
    <>
      <p>{info.manifest?.description}</p>
      <Values info={info} namespace={namespace} busy={operation.running} onSubmit={(...args) => void install(...args)}>
        <Field label="Name" name="name" required />
        <NamespaceChoice choice={choice} />
      </Values>
      <Progress operation={operation} />
      <Readme info={info} />
    </>
  );
}
