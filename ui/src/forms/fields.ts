import { titleOf } from "../format";
import messages from "./messages.json";

/** Field describes a field of a spec. `go generate ./jobspec` writes them from the protos. */
export interface Field {
  name: string;
  /** spelling is the name in HCL, if that differs: singular for a list of blocks, and without a unit. */
  spelling?: string;
  /** A "map" has strings, "counts" has integers, and "free" has values of any type. */
  type: ScalarType | "block" | "map" | "counts" | "free";
  message?: string;
  list?: boolean;
  /** label is set if the value identifies its block in a list. */
  label?: boolean;
  required?: boolean;
  /** optional is set if an unset value differs from the zero value. */
  optional?: boolean;
  values?: string[];
  default?: string;
  /** ref is the kind of object that the value names. */
  ref?: string;
  multiline?: boolean;
  help?: string;
}

export type ScalarType = "string" | "bool" | "integer" | "number" | "duration" | "mib" | "kib" | "milli";

export const fieldsOf = (message = "") => (messages as Record<string, Field[] | undefined>)[message] ?? [];

export const isMap = (field: Field) => ["map", "counts", "free"].includes(field.type);

/** itemTitle names a field's value, or one of its values if it is a list. */
export function itemTitle({ name, spelling, type, list }: Field): string {
  // A block's name in HCL can differ from its list's: the blocks of "rules" are called "allow".
  const isPlural = type === "block" && list && spelling && name.endsWith("s");
  return titleOf(isPlural ? name.slice(0, -1) : (spelling ?? name));
}

export const fieldTitle = (field: Field) => (field.list ? titleOf(field.name) : itemTitle(field));
