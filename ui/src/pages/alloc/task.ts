import type { Api } from "../../api/types";

/** TaskProps names one task of an allocation. */
export interface TaskProps {
  alloc: Api<"Alloc">;
  task: string;
}
