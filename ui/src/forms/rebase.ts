import { deepEquals } from "@rjsf/utils";
import type { Stored } from "../components/draft";
import type { Data } from "./data";

/** Edit is a user's input for a resource. Once the user has changed the HCL, that replaces the other members. */
export interface Edit {
  name: string;
  data: Data;
  hcl?: string;
}

/**
 * rebase takes the top-level fields that a draft has not changed from the original. All three texts are Edits.
 * The new base differs from the original only in the fields that both have changed, where the draft wins.
 */
export function rebase(draft: Stored, original: string): Stored {
  if (draft.base === original) return draft;
  const read = (text: string) => JSON.parse(text) as Edit;
  const [mine, base, theirs] = [read(draft.text), read(draft.base), read(original)];
  if (mine.hcl !== undefined) return draft;
  const [merged, conflicts] = [{ ...theirs.data }, { ...theirs.data }];
  for (const name of Object.keys({ ...base.data, ...mine.data })) {
    const value = mine.data[name];
    if (deepEquals(value, base.data[name]) || deepEquals(value, theirs.data[name])) continue;
    merged[name] = value;
    if (!deepEquals(base.data[name], theirs.data[name])) conflicts[name] = base.data[name];
  }
  return { text: JSON.stringify({ ...mine, data: merged }), base: JSON.stringify({ ...theirs, data: conflicts }) };
}
