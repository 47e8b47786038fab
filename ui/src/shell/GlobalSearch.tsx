import { useEffect, useId, useRef, useState, type KeyboardEvent } from "react";
import { useLocation } from "wouter";
import { useQuery } from "../api/client";
import { useCan } from "../auth/session";
import { useDebounced } from "../components/debounce";
import { titleOf } from "../format";
import { needOf, useKinds } from "../pages/resource/kind";
import { kindUrl } from "../routes";
import { menuTitle, useMenu } from "./menu";
import { objectUrl } from "./objects";

const [maxPages, maxObjects] = [4, 12];

/** useResults returns the pages and then the objects, of all projects, whose names contain a text. */
function useResults(text: string) {
  const [can, menu, kinds] = [useCan(), useMenu(), useKinds().data?.kinds ?? []];
  const query = useDebounced(text, 200);
  const params = { query: { query, limit: maxObjects } };
  const search = useQuery("get", "/v1/search", { params }, { enabled: Boolean(query), meta: { polled: true } });
  const pages = [
    ...menu.flatMap(([, entries]) => entries),
    ...kinds
      .filter((kind) => can(...needOf(kind.read_capability, "*")) && !menuTitle(kindUrl(kind.name)))
      .map((kind) => [titleOf(kind.name), kindUrl(kind.name)] as const),
  ].filter(([name]) => text && name.toLowerCase().includes(text.toLowerCase()));
  const data = query === text ? search.data : undefined;
  const objects = (data?.results ?? []).map((object) => ({
    name: object.name,
    href: objectUrl(object),
    detail: titleOf(object.kind) + (object.namespace && ` in ${object.namespace}`),
  }));
  const results = [...pages.slice(0, maxPages).map(([name, href]) => ({ name, href, detail: "Page" })), ...objects];
  const note = data?.truncated
    ? "More objects match. Type more of the name."
    : results.length
      ? ""
      : "Nothing matches.";
  return { results, note: data ? note : search.isError ? "The search has failed." : "Searching…" };
}

/** GlobalSearch is a combobox that opens any object or page. The key "/" focuses it. */
export function GlobalSearch() {
  const [, navigate] = useLocation();
  const [input, list] = [useRef<HTMLInputElement>(null), useId()];
  const [{ text, active }, setState] = useState({ text: "", active: 0 });
  const { results, note } = useResults(text.trim());
  const open = Boolean(text.trim());
  const close = () => setState({ text: "", active: 0 });
  useEffect(() => {
    const focus = (event: globalThis.KeyboardEvent) => {
      const typing = (event.target as Element).closest("input, textarea, select, canvas, [contenteditable]");
      if (event.key !== "/" || typing || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      input.current?.focus();
    };
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, [input]);
  const select = (href: string) => {
    navigate(href);
    document.getElementById("content")?.focus();
  };
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.nativeEvent.isComposing) return; // the keys choose an input method's candidate
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && results.length > 0) setState({ text, active: (active + step + results.length) % results.length });
    else if (event.key === "Enter" && results[active]) select(results[active].href);
    else if (event.key === "Escape") close();
    else return;
    event.preventDefault();
  };
  return (
    <div className="finder">
      <input
        ref={input}
        role="combobox"
        aria-label="Find anything"
        aria-keyshortcuts="/"
        aria-autocomplete="list"
        aria-expanded={results.length > 0}
        aria-controls={list}
        aria-activedescendant={results[active] && `${list}-${active}`}
        placeholder="Find anything ( / )"
        autoComplete="off"
        value={text}
        onChange={(event) => setState({ text: event.target.value, active: 0 })}
        onKeyDown={onKeyDown}
        onBlur={close}
      />
      {/* A click on a result must not take the focus, which would close the list first. */}
      <div className="card" hidden={!open} onMouseDown={(event) => event.preventDefault()}>
        <div id={list} role="listbox" aria-label="Results" hidden={results.length === 0}>
          {results.map(({ name, href, detail }, i) => (
            <div key={i} id={`${list}-${i}`} role="option" aria-selected={i === active} onClick={() => select(href)}>
              {name} <small>{detail}</small>
            </div>
          ))}
        </div>
        {open && note && <small role="status">{note}</small>}
      </div>
    </div>
  );
}
