import { QueryClient } from "@tanstack/react-query";
import createClient from "openapi-fetch";
import createHooks from "openapi-react-query";
import type { Api, Paths } from "./types";
import { collectWarnings, previews } from "./warnings";

const tokenKey = "berth.token";

export const token = {
  get: () => localStorage.getItem(tokenKey),
  set: (secret: string) => localStorage.setItem(tokenKey, secret),
  clear: () => localStorage.removeItem(tokenKey),
};

/** ApiError is an error that the API returned. */
export class ApiError extends Error {
  constructor(readonly problem: Api<"Problem">) {
    super(problem.reason);
  }
}

/** errorOf returns the error of a failed response with a decoded body. */
export function errorOf(status: number, body: unknown): Error {
  // The registry at /v2/ reports errors in the format of the OCI distribution API.
  const { error, errors } = (body ?? {}) as { error?: Api<"Problem">; errors?: { message: string }[] };
  return error ? new ApiError(error) : new Error(errors?.[0]?.message ?? `The server responded with status ${status}.`);
}

export const kindOf = (error: unknown) => (error instanceof ApiError ? error.problem.kind : undefined);

export const queries = new QueryClient({
  defaultOptions: {
    queries: {
      // Retry only what an election or a restart can cause.
      retry: (failures, error) => failures < 2 && [undefined, "unavailable", "timeout"].includes(kindOf(error)),
      networkMode: "always", // the cluster may be reachable without an Internet connection
    },
    mutations: { networkMode: "always" },
  },
});

/** connected replaces the browser's error for a failed connection. `effect` says what that means for the request. */
export const connected = <T>(step: Promise<T>, effect = "") =>
  step.catch((error: unknown) => {
    if (!(error instanceof TypeError)) throw error;
    throw new Error(`The server cannot be reached.${effect} Check your connection, and try again.`, { cause: error });
  });

const effectOf = ({ method }: Request) => (method === "GET" ? "" : " The request may or may not have taken effect.");

/** fetchPatiently repeats a rate-limited call, which has had no effect, for up to 5 s. It repeats no upload. */
async function fetchPatiently(request: Request): Promise<Response> {
  const repeatable =
    ["GET", "DELETE"].includes(request.method) || request.headers.get("Content-Type") === "application/json";
  for (let retries = repeatable ? 5 : 0; retries > 0; retries--) {
    const response = await fetch(request.clone());
    if (response.status !== 429 || !response.headers.has("Retry-After")) return response;
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
  return fetch(request);
}

/** send performs an authenticated request, and throws unless it succeeds. */
export async function send(request: Request): Promise<Response> {
  const secret = token.get();
  if (secret && !request.headers.has("Authorization")) request.headers.set("Authorization", `Bearer ${secret}`);
  const response = await connected(fetchPatiently(request), effectOf(request));
  if (response.ok) return response;
  if (response.status === 401 && !request.url.includes("/v1/auth/")) {
    void queries.invalidateQueries({ queryKey: ["get", "/v1/auth/caller"] }); // returns to the login page
  }
  throw errorOf(response.status, await response.json().catch(() => null));
}

/** isChange reports whether a request changes the cluster. The form that asks for a preview shows its warnings. */
async function isChange(request: Request) {
  const { pathname, searchParams } = new URL(request.url);
  if (request.method === "GET" || (previews as string[]).includes(pathname)) return false;
  const json = request.headers.get("Content-Type") === "application/json" && (await request.clone().text());
  const body = JSON.parse(json || "{}") as { dry_run?: boolean };
  return !body.dry_run && searchParams.get("dry_run") !== "true";
}

/** call sends a request whose reply is not a stream, and collects the warnings of a change. */
async function call(request: Request): Promise<Response> {
  const changes = await isChange(request);
  const response = await send(request);
  if (!response.headers.get("Content-Type")?.startsWith("application/json")) return response;
  const body = await connected(response.text(), effectOf(request));
  if (changes && body) collectWarnings(JSON.parse(body) as object);
  return new Response(body, response);
}

export const api = createClient<Paths>({ baseUrl: location.origin, fetch: call });

export const { useQuery, queryOptions } = createHooks(api);

/** result returns the body of a successful call. */
export async function result<T>(call: Promise<{ data?: T }>): Promise<T> {
  return (await call).data as T;
}

/** polled are the options of a query whose data changes without events. */
export const polled = (ms: number) => ({ refetchInterval: ms, meta: { polled: true } });

/** onDemand are the options of a query that makes the server simulate. Neither events nor failures repeat it. */
export const onDemand = { meta: { polled: true }, gcTime: 0, retry: false, refetchOnWindowFocus: false };

let refreshing = false;
let outdated = false;

/**
 * refresh reloads the queries that depend on the cluster's state. A call during a reload causes one
 * more, because the responses in flight may predate the change.
 */
export async function refresh(): Promise<void> {
  outdated = true;
  if (refreshing) return;
  refreshing = true;
  while (outdated) {
    outdated = false;
    await queries.invalidateQueries({ predicate: (query) => !query.meta?.polled });
  }
  refreshing = false;
}
