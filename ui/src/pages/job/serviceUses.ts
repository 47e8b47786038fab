import { api, result } from "../../api/client";
import type { Api } from "../../api/types";
import { backendsIn } from "../balancer/Routes";
import { sharingWarnings, usesByOthers, type ServiceUse } from "./serviceNames";

const page_size = 10_000;

const servicesOf = (job: Api<"Job">) => job.groups.flatMap((group) => group.services.map((s) => s.name));

async function allPages<T extends { next_page_token: string }>(get: (page_token: string) => Promise<{ data?: T }>) {
  const pages = [await result(get(""))];
  while (pages.at(-1)!.next_page_token) pages.push(await result(get(pages.at(-1)!.next_page_token)));
  return pages;
}

/** serviceUses returns the usesByOthers of a namespace's services in the cluster's current state. */
export async function serviceUses(namespace: string, except: string): Promise<ServiceUse[]> {
  const [query, path] = [{ namespace, page_size }, { kind: "load_balancer" }];
  const [jobPages, balancerPages] = await Promise.all([
    allPages((page_token) => api.GET("/v1/jobs", { params: { query: { ...query, page_token, owned: true } } })),
    allPages((page_token) => api.GET("/v1/resources/{kind}", { params: { path, query: { ...query, page_token } } })),
  ]);
  const routes = balancerPages
    .flatMap((page) => page.resources)
    .flatMap(({ name, spec }) =>
      backendsIn(spec ?? {}).map(({ service = "" }): ServiceUse => ({ service, kind: "load_balancer", name })),
    );
  const jobs = jobPages.flatMap((page) => page.jobs);
  return usesByOthers(except, jobs, routes);
}

/** checkServices returns the sharingWarnings of a job in the cluster's current state. */
export async function checkServices(job: Api<"Job">, published: boolean) {
  const services = servicesOf(job);
  if (services.length === 0) return [];
  return sharingWarnings(services, await serviceUses(job.namespace, job.name), published);
}
