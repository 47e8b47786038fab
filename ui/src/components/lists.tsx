import { keepPreviousData } from "@tanstack/react-query";
import { useQuery } from "../api/client";
import { useParam } from "../routes";

/** listOptions keeps the current page visible while the next one loads. */
export const listOptions = { placeholderData: keepPreviousData };

/**
 * useList returns the query of a server-side list from the URL. The parameter "q" searches the field
 * `searched`, and each of `selected` is a parameter that must equal the field of the same name.
 */
export function useList(searched: string, ...selected: string[]) {
  const [page_token] = useParam("page"); // also renders again when any other parameter changes
  const params = new URLSearchParams(location.search);
  const term = (field: string, operator: string, value: string | null) =>
    value ? [`${field} ${operator} ${JSON.stringify(value)}`] : [];
  const terms = [
    ...term(searched, "contains", params.get("q")),
    ...selected.flatMap((f) => term(f, "==", params.get(f))),
  ];
  return { page_size: 50, page_token, filter: terms.join(" and ") };
}

export const useNamespace = () => useParam("namespace", "*")[0];

export function Search({ label }: { label: string }) {
  const [value, set] = useParam("q");
  return (
    <input type="search" aria-label={label} placeholder={label} value={value} onChange={(e) => set(e.target.value)} />
  );
}

export function Filter({ param, options }: { param: string; options: string[] }) {
  const [value, set] = useParam(param);
  return (
    <select aria-label={`Filter by ${param}`} value={value} onChange={(e) => set(e.target.value)}>
      <option value="">Any {param}</option>
      {options.map((option) => (
        <option key={option}>{option}</option>
      ))}
    </select>
  );
}

export function NamespaceFilter() {
  const { data } = useQuery("get", "/v1/namespaces");
  return <Filter param="namespace" options={data?.namespaces.map((n) => n.name) ?? []} />;
}

export function Pager({ next }: { next: string }) {
  const [page, setPage] = useParam("page");
  if (!page && !next) return null;
  return (
    <nav className="row end" aria-label="Pages">
      <button disabled={!page} onClick={() => setPage("")}>
        First page
      </button>
      <button disabled={!next} onClick={() => setPage(next)}>
        Next page
      </button>
    </nav>
  );
}
