import { api, token } from "../api/client";
import type { Api } from "../api/types";
import { discardDrafts } from "../components/draft";

/** signOut revokes a login, which exists only in this browser. Any other token may be in use elsewhere. */
export async function signOut(own?: Api<"Token">): Promise<void> {
  if (own?.login || own?.created_by.startsWith("oidc:"))
    await api.POST("/v1/auth/logout", { body: {} }).catch(() => undefined);
  token.clear();
  discardDrafts();
  location.assign("/ui/");
}
