import type { ReactNode } from "react";
import { bytes, duration, isTime, mib, milli, time, titleOf } from "../format";
import { byIndex, Table } from "./Table";

export interface Property {
  title: string;
  value: ReactNode;
  help?: string;
  /** nested puts the value below its title. */
  nested?: boolean;
}

export const Properties = ({ rows }: { rows: Property[] }) => (
  <dl className="properties">
    {rows.map(({ title, value, help, nested }) => (
      <div key={title} className={nested ? "nested" : undefined}>
        <dt title={help}>{title}</dt>
        <dd>{value}</dd>
      </div>
    ))}
  </dl>
);

type Message = Record<string, unknown>;

const isMessage = (value: unknown): value is Message => typeof value === "object" && !Array.isArray(value);
const hasMessage = (value: unknown) => [value].flat().some(isMessage);

/** units formats a number by the suffix of its field's name. */
const units: Record<string, (value: string) => string> = { _bytes: bytes, _mib: mib, _milli: milli };

const suffixOf = (name: string) => Object.keys(units).find((suffix) => name.endsWith(suffix)) ?? "";

/** headingOf leaves a name alone if it is the key of a map, such as an address. */
const headingOf = (name: string) => (/^[a-z][a-z_]*$/.test(name) ? titleOf(name.replace(suffixOf(name), "")) : name);

function textOf(name: string, value: unknown): string {
  if (Array.isArray(value)) return value.map((item) => textOf(name, item)).join(", ");
  if (typeof value === "boolean") return value ? "Yes" : "No";
  const text = String((value as string | number | undefined) ?? "");
  if (isTime(text)) return time(text);
  if (/^\d+(\.\d+)?s$/.test(text)) return duration(text);
  return (text && units[suffixOf(name)]?.(text)) || text;
}

function Reported({ name, value }: { name: string; value: unknown }) {
  if (!hasMessage(value)) return textOf(name, value);
  if (isMessage(value)) return <Report message={value} />;
  const items = value as Message[];
  if (items.some((item) => Object.values(item).some(hasMessage)))
    return items.map((item, i) => <Report key={i} message={item} />);
  const names = [...new Set(items.flatMap(Object.keys))].sort((a, b) => Number(b === "name") - Number(a === "name"));
  const columns = names.map((name) => [headingOf(name), (item: Message) => textOf(name, item[name])] as const);
  return <Table rows={items} id={byIndex} empty="" columns={Object.fromEntries(columns)} />;
}

/** Report shows a message without a description, such as the status of a resource. */
export const Report = ({ message }: { message: Message }) => (
  <Properties
    rows={Object.entries(message).map(([name, value]) => ({
      title: headingOf(name),
      value: <Reported name={name} value={value} />,
      nested: hasMessage(value),
    }))}
  />
);
