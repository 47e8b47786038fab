import { api } from "../../api/client";
import type { Api } from "../../api/types";

/** changeSpec sets fields of a cluster-scoped resource. It fails if the spec has changed since it was read. */
export const changeSpec = ({ kind, name, spec, spec_revision }: Api<"Resource">, fields: object) =>
  api.PUT("/v1/resources/{kind}/{name}", {
    params: { path: { kind, name } },
    body: { spec: { ...spec, ...fields }, check: true, check_revision: spec_revision },
  });
