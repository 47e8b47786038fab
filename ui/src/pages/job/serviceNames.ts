// Jobs that declare the same service share its traffic, so the container form chooses the name with care.
import type { Api } from "../../api/types";

/** ServiceUse is another job that declares a service, or a load balancer that routes to it. */
export interface ServiceUse {
  service: string;
  kind: "job" | "load_balancer";
  name: string;
}

/**
 * usesByOthers returns the uses of services by load balancers' routes, and by all jobs but one. It omits the services
 * that this job already has, so that its next version keeps them.
 */
export function usesByOthers(except: string, jobs: Api<"JobSummary">[], routes: ServiceUse[]): ServiceUse[] {
  const names = new Set(jobs.map((job) => job.name));
  const declared = jobs
    .filter((job) => job.name !== except && !job.purged && !names.has(job.parent)) // a run has its parent's services
    .flatMap(({ name, services }) => services.map((service): ServiceUse => ({ service, kind: "job", name })));
  const own = jobs.find((job) => job.name === except)?.services ?? [];
  return [...routes, ...declared].filter((use) => !own.includes(use.service));
}

const maxLabel = 63;

/** serviceName derives a DNS label from a job's name. It appends a number if the label is in use. */
export function serviceName(job: string, uses: ServiceUse[] = []): string {
  const stem = (job.toLowerCase().match(/[a-z0-9](.*[a-z0-9])?/)?.[0] ?? "service").replace(/[^a-z0-9-]+/g, "-");
  const taken = new Set(uses.map((use) => use.service));
  for (let n = 1; ; n++) {
    const suffix = n > 1 ? `-${n}` : "";
    const name = stem.slice(0, maxLabel - suffix.length).replace(/-+$/, "") + suffix;
    if (!taken.has(name)) return name;
  }
}

/** sharingWarnings returns what the user must confirm to join services. It throws if an unpublished job would join one. */
export function sharingWarnings(services: string[], uses: ServiceUse[], published: boolean): string[] {
  const warnings = uses
    .filter(({ service }) => services.includes(service))
    .map(({ service, kind, name }) =>
      kind === "job"
        ? `Job ${name} also declares the service ${service}, so both jobs would share its traffic.`
        : `Load balancer ${name} routes to the service ${service}, so this job would get its traffic.`,
    );
  const distinct = [...new Set(warnings)];
  if (published || distinct.length === 0) return distinct;
  throw new Error(`${distinct.join(" ")} Rename the service. To join it on purpose, run the spec on the Spec tab.`);
}
