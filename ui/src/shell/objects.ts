import type { Api } from "../api/types";
import * as routes from "../routes";

type Found = Api<"SearchResult">;

/** inList returns the URL of a list that is filtered for an object without a page of its own. */
const inList =
  (path: string) =>
  ({ name, namespace }: Found) =>
    `${path}?${new URLSearchParams({ q: name, ...(namespace && { namespace }) })}`;

/** pages holds the kinds whose objects are not on the generic pages of resources. */
const pages: Record<string, ((object: Found) => string) | undefined> = {
  alloc: ({ id }) => routes.allocUrl(id),
  container_image: inList("/images/containers"),
  image: inList("/images"),
  job: ({ namespace, name }) => routes.jobUrl(namespace, name),
  machine: ({ name }) => routes.machineUrl(name),
  namespace: ({ name }) => routes.projectUrl(name),
  node: ({ id }) => routes.nodeUrl(id),
  pack: ({ namespace, name }) => routes.packUrl(namespace, name),
  policy: inList("/policies"),
  service: ({ namespace, name }) => routes.serviceUrl(namespace, name),
  token: inList("/tokens"),
  user: inList("/users"),
  variable: inList("/variables"),
  vm: ({ namespace, name }) => routes.vmUrl(namespace, name),
  volume: ({ namespace, name }) => routes.volumeUrl(namespace, name),
};

export const objectUrl = (object: Found) => (pages[object.kind] ?? routes.resourceUrl)(object);
