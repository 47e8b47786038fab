import { api, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Action } from "../components/Action";
import { Badge, Page, Tabs } from "../components/layout";
import { listOptions, NoRows, Pager, Search, useList, useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { NamespaceField } from "../components/namespace";
import { Table } from "../components/Table";
import { bytes, instant, num, time } from "../format";
import { CloudImages } from "./CloudImages";
import { ContainerImages, ImageUses } from "./ContainerImages";
import { UploadContainerImage } from "./UploadContainerImage";
import { UploadImage } from "./UploadImage";

export function Images({ tab }: { tab?: string }) {
  return (
    <Page title="Images" actions={tab === "containers" ? <UploadContainerImage /> : !tab && <UploadImage />}>
      <Tabs base="/images" names={["VMs", "Catalogue", "Containers", "Running"]} current={tab} />
      {tab === "catalogue" ? (
        <CloudImages />
      ) : tab === "containers" ? (
        <ContainerImages />
      ) : tab === "running" ? (
        <ImageUses />
      ) : (
        <VMImages />
      )}
    </Page>
  );
}

function VMImages() {
  const query = { ...useList(["name", "digest", "description"]), namespace: useNamespace() };
  const images = useQuery("get", "/v1/images", { params: { query } }, listOptions);
  return (
    <>
      <div className="row">
        <Search label="Search images" />
      </div>
      <Load query={images}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.images}
              id={(i) => `${i.namespace}/${i.name}@${i.digest}`}
              empty={<NoRows noun="images" hint="Upload one, or download one from the catalogue." />}
              columns={{
                Name: (i) => (
                  <>
                    {i.name} {!i.newest && <Badge status="older" />} {i.template && <Badge status="template" />}{" "}
                    {i.missing && <Badge status="missing" />}
                    {i.disk_of.length > 0 && <small> disk of {i.disk_of.join(", ")}</small>}
                  </>
                ),
                Namespace: (i) => i.namespace || "(shared)",
                Digest: (i) => <code title={i.digest}>{i.digest.slice(7, 19)}</code>,
                Format: (i) => i.format,
                Arch: (i) => i.arch,
                Size: (i) => bytes(i.size),
                Imported: (i) => time(i.import_time),
                Description: (i) => i.description,
                Actions: (i) => (
                  <div className="row">
                    {i.newest && i.disk_of.length === 0 && <Publish image={i} />}
                    <Action
                      label="Delete"
                      tone="danger"
                      title={`Delete image ${i.name}?`}
                      obstacle={i.disk_of.length > 0 && `It is a disk of ${i.disk_of.join(", ")}`}
                      need={i.namespace ? ["image-push", i.namespace] : ["image-write"]}
                      run={() =>
                        api.DELETE("/v1/images/{name}", {
                          params: {
                            path: { name: `${i.name}@${i.digest}` },
                            query: { namespace: i.namespace, private: Boolean(i.namespace) },
                          },
                        })
                      }
                    >
                      <p>
                        The version imported on {time(i.import_time)} ({bytes(i.size)}) is permanently deleted from
                        every server.{" "}
                        {i.template && i.extra_disks.length > 0 && "So are the images of its other disks. "}This fails
                        while a job or a deleted VM uses it.
                      </p>
                    </Action>
                  </div>
                ),
              }}
              sortBy={{ Name: (i) => i.name, Size: (i) => num(i.size), Imported: (i) => instant(i.import_time) }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </>
  );
}

/** Publish shares a namespace's image, or moves a shared image into a namespace. */
function Publish({ image: { name, namespace } }: { image: Api<"Image"> }) {
  const move = (body: { namespace: string; shared: boolean }) =>
    api.POST("/v1/images/{name}/move", { params: { path: { name } }, body });
  return namespace ? (
    <Action
      label="Publish"
      title={`Publish image ${name}?`}
      need={["image-write"]}
      run={() => move({ namespace, shared: true })}
    >
      <p>The image leaves namespace {namespace}. Every namespace can then boot it and read its content.</p>
    </Action>
  ) : (
    <Action
      label="Unpublish"
      title={`Unpublish image ${name}?`}
      need={["image-write"]}
      run={(form) => move({ namespace: form("namespace"), shared: false })}
    >
      <p>The image moves into one namespace, and counts against its quota. Other namespaces lose access to it.</p>
      <NamespaceField capability="image-write" />
    </Action>
  );
}
