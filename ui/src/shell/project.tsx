import { createContext, useContext, useState, type ReactNode } from "react";
import { useQuery } from "../api/client";
import { CallerContext } from "../auth/session";

/** ProjectContext holds the namespace that the user has chosen, or "*", and those that the user can see. */
export const ProjectContext = createContext<{ project: string; names: string[]; choose: (name: string) => void }>({
  project: "*",
  names: [],
  choose: () => {},
});

/** WithProject keeps the choice for each user of the browser. It ignores a project that has become unavailable. */
export function WithProject({ children }: { children: ReactNode }) {
  const key = `berth.project.${useContext(CallerContext)?.token?.name ?? ""}`;
  const [chosen, setChosen] = useState(() => localStorage.getItem(key) ?? "*");
  const listed = useQuery("get", "/v1/namespaces", { params: { query: { page_size: 10_000 } } }).data?.namespaces;
  const names = listed?.map((namespace) => namespace.name) ?? [];
  const choose = (name: string) => {
    setChosen(name);
    localStorage.setItem(key, name);
  };
  const project = !listed || names.includes(chosen) ? chosen : "*";
  return <ProjectContext value={{ project, names, choose }}>{children}</ProjectContext>;
}
