// The package's index imports a validator, which is not installed.
import Form, { type FormProps } from "@rjsf/core/lib/components/Form.js";
import type { FieldTemplateProps, ValidatorType } from "@rjsf/utils";
import { useMemo, type ReactNode } from "react";
import { FormContext } from "./context";
import type { Data, FieldError } from "./data";
import { Input } from "./Input";
import { schemaOf } from "./schema";
import { Block, Item, List } from "./templates";

/** The server validates specs. The library's own validator needs eval, which the content security policy forbids. */
const validator: ValidatorType = {
  validateFormData: () => ({ errors: [], errorSchema: {} }),
  isValid: () => true,
  rawValidation: () => ({}),
};

const options: Omit<FormProps, "schema"> = {
  validator,
  idPrefix: "spec",
  idSeparator: "-",
  noHtml5Validate: true,
  widgets: { TextWidget: Input },
  templates: {
    FieldTemplate: ({ children }: FieldTemplateProps) => children,
    ObjectFieldTemplate: Block,
    ArrayFieldTemplate: List,
    ArrayFieldItemTemplate: Item,
  },
  experimental_defaultFormStateBehavior: {
    emptyObjectFields: "populateRequiredDefaults",
    arrayMinItems: { populate: "requiredOnly" },
  },
};

interface Props {
  message: string;
  example: Data | undefined;
  namespace: string;
  data: Data;
  errors: FieldError[];
  onChange: (data: Data) => void;
  onSubmit: () => void;
  /** children follow the fields, and include the submit button. */
  children: ReactNode;
}

/** SpecForm is the form of any message that messages.json describes. */
export function SpecForm({ message, example, namespace, data, errors, onChange, onSubmit, children }: Props) {
  const schema = useMemo(() => schemaOf(message, example ? [example] : []), [message, example]);
  return (
    <FormContext value={{ namespace, errors }}>
      <Form
        {...options}
        className="stack"
        schema={schema}
        formData={data}
        onChange={(event) => onChange((event.formData ?? {}) as Data)}
        onSubmit={onSubmit}
      >
        {children}
      </Form>
    </FormContext>
  );
}
