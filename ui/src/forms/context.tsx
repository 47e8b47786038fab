import { createContext, useContext } from "react";
import type { FieldError, Path } from "./data";

/** FormContext holds the namespace in which pickers look, and the errors to show next to the fields. */
export const FormContext = createContext({ namespace: "", errors: [] as FieldError[] });

/** useErrors returns the messages for a place in the form. */
export function useErrors(path: Path): string[] {
  return useContext(FormContext)
    .errors.filter((e) => e.path.length === path.length && path.every((key, i) => key === e.path[i]))
    .map((error) => error.message);
}

/** Notes shows the errors and the help of a control, whose aria-describedby is `${id}-notes`. */
export const Notes = ({ id, errors, help }: { id: string; errors: string[]; help?: string }) => (
  <div id={`${id}-notes`} className="notes">
    {errors.map((message, i) => (
      <p key={i} className="invalid">
        {message}
      </p>
    ))}
    {help && <small>{help}</small>}
  </div>
);
