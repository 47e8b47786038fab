import { useContext, useState } from "react";
import { CallerContext } from "../auth/session";
import { TextDiff } from "./Diff";

const prefix = "berth.draft.";

export interface Stored {
  text: string;
  /** base is the text that the user started from. */
  base: string;
}

export interface Draft extends Stored {
  /** original is the current text outside the draft. It differs from base after another user's update. */
  original: string;
  edited: boolean;
  saved: boolean;
  set: (text: string) => void;
  discard: () => void;
}

function load(key: string): Stored | undefined {
  try {
    const stored = JSON.parse(localStorage.getItem(key) ?? "{}") as Partial<Stored>;
    return typeof stored.text === "string" && typeof stored.base === "string" ? (stored as Stored) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * useDraft keeps a user's edits of a text in the browser. `name` must not change while it is mounted. `rebase` merges
 * the changes of the original into a draft.
 */
export function useDraft(name: string, original: string, rebase?: (draft: Stored, original: string) => Stored): Draft {
  const key = `${prefix}${useContext(CallerContext)?.token?.name ?? ""}/${name}`;
  const [draft, setDraft] = useState(() => load(key));
  const [saved, setSaved] = useState(true);
  const { text, base } = draft ? (rebase?.(draft, original) ?? draft) : { text: original, base: original };
  const store = (next?: Stored) => {
    setDraft(next);
    try {
      if (next) localStorage.setItem(key, JSON.stringify(next));
      else localStorage.removeItem(key);
      setSaved(true);
    } catch {
      setSaved(false);
    }
  };
  const set = (text: string) => store(text === original ? undefined : { text, base });
  return { text, base, original, edited: Boolean(draft), saved, set, discard: () => store() };
}

/** discardDrafts deletes all drafts, which may contain secrets. */
export function discardDrafts() {
  for (const key of Object.keys(localStorage)) if (key.startsWith(prefix)) localStorage.removeItem(key);
}

/** DraftNotice reports that a text is a draft, and whether its original has changed since. */
export function DraftNotice({ draft, describe = String }: { draft: Draft; describe?: (text: string) => string }) {
  if (!draft.edited) return null;
  return (
    <>
      <div className={draft.saved ? "row" : "row notice bad"}>
        <small>
          {draft.saved
            ? "This draft is kept in the browser until you submit it, discard it or sign out."
            : "The browser's storage is full. This draft is lost if you leave the page."}
        </small>
        <button type="button" onClick={draft.discard}>
          Discard draft
        </button>
      </div>
      {draft.base !== draft.original && (
        <div className="notice warn">
          <p>The stored spec has changed since you started this draft. Submitting the draft undoes these changes:</p>
          <TextDiff before={describe(draft.base)} after={describe(draft.original)} />
        </div>
      )}
    </>
  );
}
