import type { ReactNode } from "react";
import { Empty } from "./Load";

interface Props<T> {
  rows: T[];
  /** columns maps each heading to its cell. */
  columns: Record<string, (row: T) => ReactNode>;
  /** id identifies a row, so that an open dialog stays with it when the list changes. */
  id: (row: T, index: number) => string | number;
  empty: ReactNode;
}

export function Table<T>({ rows, columns, id, empty }: Props<T>) {
  if (rows.length === 0) return <Empty>{empty}</Empty>;
  return (
    <div className="scroll">
      <table>
        <thead>
          <tr>
            {Object.keys(columns).map((heading) => (
              <th key={heading}>{heading}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, i) => (
            <tr key={id(row, i)}>
              {Object.entries(columns).map(([heading, cell]) => (
                <td key={heading}>{cell(row)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

export const byIndex = (_: unknown, index: number) => index;
export const byId = (row: { id: string }) => row.id;
