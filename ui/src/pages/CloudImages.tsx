import { useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Action, Field, type Form } from "../components/Action";
import { useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { useProgress } from "../components/progress";
import { byName, Table } from "../components/Table";
import { ImageOwner, useImageNeed } from "./UploadImage";

export const useCloudImages = () =>
  useQuery("get", "/v1/cloud-images", {}, { staleTime: Infinity, meta: { polled: true } });

/** CloudImages lists the built-in catalogue, and where each image is already stored. */
export function CloudImages() {
  const query = { namespace: useNamespace(), page_size: 10_000 };
  const stored = useQuery("get", "/v1/images", { params: { query } }).data?.images ?? [];
  const ownersOf = (name: string) =>
    stored.filter((i) => i.newest && i.name === name).map((i) => i.namespace || "(shared)");
  return (
    <Load query={useCloudImages()}>
      {({ images }) => (
        <div className="card">
          <Table
            rows={images}
            id={byName}
            empty="The catalogue is empty."
            columns={{
              Name: byName,
              Description: (i) => i.description,
              Arch: (i) => i.arch,
              User: (i) => i.user,
              "Stored in": (i) => ownersOf(i.name).join(", "),
              Actions: (i) => <Download image={i} />,
            }}
            sortBy={{}}
          />
        </div>
      )}
    </Load>
  );
}

function Download({ image }: { image: Api<"CloudImage"> }) {
  const { stream, meter } = useProgress();
  const download = (form: Form) =>
    stream("/v1/cloud-images/{name}/download", {
      name: image.name,
      namespace: form("namespace"),
      private: Boolean(form("namespace")),
      refresh: Boolean(form("refresh")),
    });
  return (
    <Action label="Download" title={`Download ${image.name}`} need={useImageNeed()} run={download}>
      <p>A server fetches {image.url}, and verifies it against the publisher's checksum.</p>
      <ImageOwner />
      <Field label="Fetch the current build even if the image is stored" name="refresh" type="checkbox" />
      {meter}
    </Action>
  );
}
