import { useRef, type ReactNode } from "react";
import type { Api } from "../../api/types";
import { useCan } from "../../auth/session";
import { formOf, type Form } from "../../components/Action";

type Variable = Api<"PackVariable">;

const rowsOf = (text: string) => Math.min(12, text.split("\n").length);

/** textOf removes the line break that Enter or a paste leaves after a single line. */
const textOf = (input: string) => input.replaceAll("\r\n", "\n").replace(/^(.*)\n+$/, "$1");

function Input({ variable, value, fixed }: { variable: Variable; value: string; fixed: boolean }) {
  const { name, type, required, description } = variable;
  const options = type === "bool" ? ["true", "false"] : variable.options;
  const props = { name: `values.${name}`, defaultValue: value, required, disabled: fixed };
  return (
    <label>
      {name}
      {variable.file ? (
        <input type="file" name={`files.${name}`} required={required && !value} disabled={fixed} />
      ) : options.length > 0 ? (
        <select {...props}>
          {[...new Set([value, ...options])].map((option) => (
            <option key={option}>{option}</option>
          ))}
        </select>
      ) : type === "number" ? (
        <input {...props} type="number" step="any" />
      ) : (
        <textarea
          {...props}
          rows={rowsOf(value)}
          onInput={({ currentTarget: area }) => (area.rows = rowsOf(area.value))}
          spellCheck={false}
        />
      )}
      <small>
        {description}
        {variable.file && value && " Without a new file, the current one stays."}
        {!["string", "number", "bool"].includes(type) && ` (${type}, in HCL or JSON)`}
      </small>
    </label>
  );
}

export interface Inputs {
  values: Record<string, string>;
  secrets: Record<string, string>;
  /** uploads holds the files that were chosen for variables. */
  uploads: Record<string, File>;
  dry_run: boolean;
}

interface Props {
  info: Api<"PackInfo">;
  /** installed holds the values of an existing installation. */
  installed?: Record<string, string>;
  namespace: string;
  busy: boolean;
  onSubmit: (inputs: Inputs, form: Form) => void;
  children?: ReactNode;
}

/** Values is a form with a pack's variables. It submits only the values that the user has changed. */
export function Values({ info, installed, namespace, busy, onSubmit, children }: Props) {
  const allowed = useCan()("submit", namespace);
  const current = (v: Variable) => installed?.[v.name] ?? v.default;
  const fixed = (v: Variable) => Boolean(installed) && v.immutable;
  const secrets = info.manifest?.secrets.filter((s) => s.generate === "none") ?? [];
  // A failed installation keeps its values, so a field that returns to its default must be sent too.
  const sent = useRef(new Set<string>());
  const submit = (form: Form, dry_run: boolean) => {
    const valueOf = (v: Variable) => textOf(form(`values.${v.name}`));
    const changed = info.variables.filter(
      (v) => !fixed(v) && !v.file && (valueOf(v) !== textOf(current(v)) || sent.current.has(v.name)),
    );
    if (!dry_run) for (const v of changed) sent.current.add(v.name);
    const supplied = secrets.filter((s) => form(`secrets.${s.name}`));
    const values = Object.fromEntries(changed.map((v) => [v.name, valueOf(v)]));
    const files = info.variables.map((v) => [v.name, form(`files.${v.name}`) as unknown as File] as const);
    onSubmit(
      {
        values,
        uploads: Object.fromEntries(files.filter(([, file]) => file.name)),
        secrets: Object.fromEntries(supplied.map((s) => [s.name, textOf(form(`secrets.${s.name}`))])),
        dry_run,
      },
      form,
    );
  };
  return (
    <form
      className="card stack"
      aria-label="Values"
      onSubmit={(event) => {
        event.preventDefault();
        submit(formOf(event.currentTarget), event.nativeEvent.submitter?.id === "preview");
      }}
    >
      <div className="columns">
        {children}
        {info.variables.map((v) => (
          <Input key={v.name} variable={v} value={current(v)} fixed={fixed(v)} />
        ))}
        {secrets.map((s) => (
          <label key={s.name}>
            {s.name}
            <textarea name={`secrets.${s.name}`} rows={1} autoComplete="off" spellCheck={false} />
            <small>{s.description} (secret)</small>
          </label>
        ))}
      </div>
      <div className="row end">
        <button id="preview" disabled={busy || !allowed}>
          Preview
        </button>
        <button
          className="primary"
          disabled={busy || !allowed}
          title={allowed ? undefined : "Requires the submit capability"}
        >
          {installed ? "Upgrade" : "Install"}
        </button>
      </div>
    </form>
  );
}
