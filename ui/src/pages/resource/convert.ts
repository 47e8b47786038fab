import { useQuery } from "@tanstack/react-query";
import { api, ApiError, result } from "../../api/client";

/** Declaration is a resource as a user writes it. The namespace is empty for a kind without namespaces. */
export interface Declaration {
  kind: string;
  namespace: string;
  name: string;
  spec?: Record<string, unknown>;
}

const formatHcl = async ({ kind, namespace, name, spec }: Declaration) =>
  (await result(api.POST("/v1/resource-conversions", { body: { kind, namespace, name, spec: spec as never } }))).text;

export const useHcl = ({ kind, namespace, name, spec }: Declaration, enabled: boolean) =>
  useQuery({
    queryKey: ["hcl", kind, namespace, name, spec],
    queryFn: () => formatHcl({ kind, namespace, name, spec }),
    enabled,
    meta: { polled: true },
  });

/** parseHcl throws an ApiError with the positions of the text's errors. */
export async function parseHcl(kind: string, text: string): Promise<Declaration> {
  const { problems, ...parsed } = await result(
    api.POST("/v1/resource-conversions", { body: { kind, text: `${text}\n` } }),
  );
  if (problems[0]) throw new ApiError({ ...problems[0], causes: problems.length > 1 ? problems : [] });
  return { kind, ...parsed };
}
