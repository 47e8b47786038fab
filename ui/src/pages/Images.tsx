import { api, useQuery } from "../api/client";
import { Action } from "../components/Action";
import { Badge, Page, Tabs } from "../components/layout";
import { listOptions, NamespaceFilter, Pager, Search, useList, useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { Table } from "../components/Table";
import { bytes, instant, num, time } from "../format";
import { ContainerImages, ImageUses } from "./ContainerImages";
import { UploadImage } from "./UploadImage";

export function Images({ tab }: { tab?: string }) {
  return (
    <Page title="Images" actions={!tab && <UploadImage />}>
      <Tabs base="/images" names={["VMs", "Containers", "Running"]} current={tab} />
      {tab === "containers" ? <ContainerImages /> : tab === "running" ? <ImageUses /> : <VMImages />}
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
        <NamespaceFilter />
      </div>
      <Load query={images}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.images}
              id={(i) => `${i.namespace}/${i.name}@${i.digest}`}
              empty="No images match. Upload one, or use berth image import."
              columns={{
                Name: (i) => (
                  <>
                    {i.name} {!i.newest && <Badge status="older" />} {i.missing && <Badge status="missing" />}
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
                  <Action
                    label="Delete"
                    tone="danger"
                    title={`Delete image ${i.name}?`}
                    need={i.namespace ? ["image-push", i.namespace] : ["image-write"]}
                    run={() =>
                      api.DELETE("/v1/images/{name}", {
                        params: {
                          path: { name: `${i.name}@${i.digest}` },
                          query: { namespace: i.namespace, shared: !i.namespace },
                        },
                      })
                    }
                  >
                    <p>
                      The version imported on {time(i.import_time)} ({bytes(i.size)}) is permanently deleted from every
                      server. This fails while a job uses it.
                    </p>
                  </Action>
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
