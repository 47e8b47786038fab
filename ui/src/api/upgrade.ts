// Fallbacks for the request fields that are refused until every server supports feature level 5.
import { api, kindOf, result } from "./client";

/** upgraded reports whether the cluster accepts create_only, and the dry run of a revert or a scaling. */
export const upgraded = async () => (await result(api.GET("/v1/version"))).cluster_feature_level >= 5;

/** createOnly returns a request's create_only. If the servers cannot refuse an existing object yet, it does so itself. */
export async function createOnly(object: string, exists: () => Promise<boolean>) {
  if (await upgraded()) return true;
  if (await exists()) throw new Error(`${object} already exists.`);
  return undefined;
}

export async function namespaceExists(name: string) {
  try {
    await api.GET("/v1/namespaces/{name}", { params: { path: { name } } });
    return true;
  } catch (error) {
    if (kindOf(error) !== "not_found") throw error;
    return false;
  }
}
