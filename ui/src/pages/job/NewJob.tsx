import { useDraft } from "../../components/draft";
import { Page, Tabs } from "../../components/layout";
import { Load } from "../../components/Load";
import { useNamespaceChoice } from "../../components/namespace";
import { ComposeForm } from "./ComposeForm";
import { ContainerForm } from "./ContainerForm";
import { SpecEditor } from "./SpecEditor";
import { exampleSpec } from "./specs";

export function NewJob({ kind }: { kind?: string }) {
  const choice = useNamespaceChoice("submit");
  return (
    <Page title="New job">
      <Tabs base="/new" names={["Spec", "Container", "Compose", "VM"]} current={kind} />
      <Load query={choice.query}>
        {() =>
          kind === "compose" ? (
            <ComposeForm choice={choice} />
          ) : kind ? (
            <ContainerForm choice={choice} />
          ) : (
            <FromExample namespace={choice.namespace} />
          )
        }
      </Load>
    </Page>
  );
}

const FromExample = ({ namespace }: { namespace: string }) => (
  <SpecEditor draft={useDraft("new", exampleSpec(namespace))} />
);
