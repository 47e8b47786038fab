import { useState, type ReactNode } from "react";

interface RowsProps {
  /** name is that of the fields that hold the rows' prefixes. */
  name: string;
  noun: string;
  initial: number;
  children: (prefix: string) => ReactNode;
}

/** Rows repeats a group of fields. */
export function Rows({ name, noun, initial, children }: RowsProps) {
  const [ids, setIds] = useState(Array.from({ length: initial }, (_, i) => i));
  return (
    <>
      {ids.map((id, i) => (
        <fieldset key={id} className="stack">
          <legend>
            {noun} {i + 1}
          </legend>
          <input type="hidden" name={name} value={`${name}${id}.`} />
          {children(`${name}${id}.`)}
          {ids.length > initial && (
            <div className="row">
              <button type="button" onClick={() => setIds(ids.filter((other) => other !== id))}>
                Remove
              </button>
            </div>
          )}
        </fieldset>
      ))}
      <div className="row">
        <button type="button" onClick={() => setIds([...ids, (ids.at(-1) ?? 0) + 1])}>
          Add a {noun.toLowerCase()}
        </button>
      </div>
    </>
  );
}
