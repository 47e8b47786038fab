import { api, result, token } from "../api/client";
import { encode } from "../api/streams";

const storageKey = "berth.login";
const redirect_uri = `${location.origin}/ui/`;

interface Attempt {
  state: string;
  nonce: string;
  verifier: string;
  returnTo: string;
}

const base64url = (bytes: Uint8Array) => encode(bytes).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)));

/** startLogin sends the browser to the provider, with the authorization code flow and PKCE. */
export async function startLogin(): Promise<void> {
  const returnTo = location.pathname + location.search;
  const attempt: Attempt = { state: random(), nonce: random(), verifier: random(), returnTo };
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(attempt.verifier));
  const code_challenge = base64url(new Uint8Array(digest));
  const body = { redirect_uri, state: attempt.state, nonce: attempt.nonce, code_challenge };
  const { url } = await result(api.POST("/v1/auth/start", { body }));
  sessionStorage.setItem(storageKey, JSON.stringify(attempt));
  location.assign(url);
}

/** finishLogin redeems the authorization code if the provider has just redirected to this page. */
export async function finishLogin(): Promise<void> {
  const params = new URLSearchParams(location.search);
  const stored = sessionStorage.getItem(storageKey);
  if (!stored || !params.has("state")) return;
  const attempt = JSON.parse(stored) as Attempt;
  sessionStorage.removeItem(storageKey);
  history.replaceState(null, "", attempt.returnTo);
  if (params.get("state") !== attempt.state) throw new Error("The response belongs to another login. Try again.");
  const code = params.get("code");
  if (!code)
    throw new Error(`The provider refused the login: ${params.get("error_description") ?? params.get("error")}`);
  const body = { code, code_verifier: attempt.verifier, nonce: attempt.nonce, redirect_uri };
  token.set((await result(api.POST("/v1/auth/login", { body }))).secret);
}
