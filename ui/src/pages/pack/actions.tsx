import type { Api } from "../../api/types";
import { Action, Field, type Form } from "../../components/Action";
import { Card } from "../../components/layout";
import { byName, Table } from "../../components/Table";
import type { Operation } from "./operation";

export interface Props {
  pack: Api<"PackSummary">;
  operation: Operation;
}

/** start closes an action's dialog without waiting, because the page shows the progress. */
export const start = (
  { pack: { name, namespace }, operation }: Props,
  body: { action?: string } & Record<string, unknown>,
  uploads?: Record<string, File>,
) => {
  const path = body.action ? "/v1/packs/{name}/actions/{action}" : "/v1/packs/{name}/change";
  return Promise.resolve(void operation.run(path, { name, namespace, ...body }, uploads));
};

export function Lifecycle(props: Props & { cloneData: boolean }) {
  const { name, namespace, state } = props.pack;
  const need = ["submit", namespace] as const;
  const clone = (form: Form) =>
    start(props, { operation: "clone", name: form("name"), from: name, data: Boolean(form("data")) });
  if (props.operation.running) return null;
  return (
    <>
      {state === "stopped" && <Action label="Start" need={need} run={() => start(props, { operation: "start" })} />}
      {!["stopped", "uninstalled"].includes(state) && (
        <Action label="Stop" title={`Stop ${name}?`} need={need} run={() => start(props, { operation: "stop" })}>
          <p>All of its jobs stop. Its data is kept.</p>
        </Action>
      )}
      <Action label="Clone" title={`Clone ${name}`} need={need} run={clone}>
        <Field label="Name" name="name" required />
        {props.cloneData && <Field label="Copy the volumes and passwords" name="data" type="checkbox" />}
      </Action>
      <Action
        label="Uninstall"
        title={`Uninstall ${name}?`}
        tone="danger"
        need={need}
        run={(form) => start(props, { operation: "uninstall", data: Boolean(form("data")) })}
      >
        <p>Its jobs and resources are deleted. Its volumes and passwords are kept for a later installation.</p>
        <Field label="Delete the volumes and passwords too" name="data" type="checkbox" />
      </Action>
    </>
  );
}

export function PackActions(props: Props & { actions: Api<"PackAction">[] }) {
  const run = (action: Api<"PackAction">, form: Form) => {
    const supplied = action.parameters.filter((p) => form(p.name) !== p.default);
    const parameters = Object.fromEntries(supplied.map((p) => [p.name, form(p.name)]));
    return start(props, { action: action.name, parameters, confirmed: true });
  };
  const button = (action: Api<"PackAction">) => (
    <Action
      label="Run"
      title={action.description}
      tone={action.confirm ? "danger" : undefined}
      need={[action.command.length > 0 ? "exec" : "submit", props.pack.namespace]}
      run={(form) => run(action, form)}
    >
      {action.confirm && <p className="notice warn">{action.confirm}</p>}
      {action.parameters.map((p) => (
        <Field key={p.name} label={p.description || p.name} name={p.name} defaultValue={p.default} />
      ))}
    </Action>
  );
  return (
    <Card title="Actions">
      <Table
        rows={props.actions}
        id={byName}
        empty="The pack has no actions."
        columns={{
          Action: (a) => a.name,
          Description: (a) => a.description,
          "": (a) => !props.operation.running && button(a),
        }}
      />
    </Card>
  );
}
