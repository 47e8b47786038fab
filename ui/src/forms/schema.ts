import type { RJSFSchema } from "@rjsf/utils";
import type { Data } from "./data";
import { fieldsOf, isMap, type Field } from "./fields";

/** Schema is the JSON Schema of a form's Data, with what its templates need. */
export type Schema = RJSFSchema & {
  field?: Field;
  /** common is set if the field is shown even while it is empty. */
  common?: boolean;
};

/** alternatives lists the common fields that a message's example cannot set together with its own. */
const alternatives: Record<string, string[]> = {
  "berth.v1.Notification": ["url", "credentials"],
  "berth.v1.StoragePool": ["local", "filesystem", "lun", "csi", "lvm"],
};

function entrySchema({ type }: Field): Schema {
  const text = (field: Field): Schema => ({ type: "string", field, common: true });
  const value = text({ name: "value", type: type === "counts" ? "integer" : "string" });
  return { type: "object", properties: { key: text({ name: "key", type: "string" }), value } };
}

function fieldSchema(message: string, field: Field, examples: unknown[]): Schema {
  const common = field.required || field.label || examples.length > 0 || alternatives[message]?.includes(field.name);
  if (isMap(field)) return { type: "array", items: entrySchema(field), field, common };
  if (field.type !== "block" && !field.list) return { type: "string", field, common };
  const items: Schema = field.message ? schemaOf(field.message, examples as Data[]) : { type: "string" };
  const bounds = { minItems: field.required ? 1 : undefined, maxItems: field.list ? undefined : 1 };
  return { type: "array", items: { ...items, field } as Schema, ...bounds, field, common };
}

/** schemaOf returns the schema of a message. The fields that its examples set are the common ones. */
export function schemaOf(message: string, examples: Data[]): Schema {
  const fields = fieldsOf(message);
  const valuesOf = (field: Field) => examples.flatMap((example) => example[field.name] ?? []);
  return {
    type: "object",
    required: fields.filter((field) => field.required).map((field) => field.name),
    properties: Object.fromEntries(fields.map((field) => [field.name, fieldSchema(message, field, valuesOf(field))])),
  };
}
