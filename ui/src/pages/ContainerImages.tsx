import { Link } from "wouter";
import { api, useQuery } from "../api/client";
import type { Api } from "../api/types";
import { Action } from "../components/Action";
import { Badge } from "../components/layout";
import { listOptions, NoRows, Pager, Search, useList, useNamespace } from "../components/lists";
import { Load } from "../components/Load";
import { Table } from "../components/Table";
import { bytes, instant, num, time } from "../format";

type Image = Api<"ContainerImage">;
type Use = Api<"ImageUse">;

const nameOf = (i: Image) => `images.berth/${i.namespace}/${i.repository}`;
const repositoryOf = (u: Use) => u.image.replace(/[:@].*/, "");

const Digest = ({ digest }: { digest: string }) => <code title={digest}>{digest.slice(7, 19)}</code>;

const JobLink = ({ use }: { use: Use }) => (
  <Link href={`/jobs/${use.namespace}/${encodeURIComponent(use.job)}`}>{use.job}</Link>
);

/** ContainerImages lists the container images in the cluster's store, with the jobs that run them. */
export function ContainerImages() {
  const namespace = useNamespace();
  const query = { ...useList(["repository", "digest"]), namespace };
  const images = useQuery("get", "/v1/container-images", { params: { query } }, listOptions);
  const uses = useQuery("get", "/v1/image-uses", { params: { query: { namespace, page_size: 10000 } } }, listOptions);
  const jobsOf = (i: Image) =>
    (uses.data?.uses ?? [])
      .filter((u) => u.digest === i.digest && repositoryOf(u) === nameOf(i))
      .filter((u, n, all) => all.findIndex((other) => other.job === u.job) === n);
  return (
    <>
      <div className="row">
        <Search label="Search container images" />
      </div>
      <Load query={images}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.images}
              id={(i) => nameOf(i) + i.digest}
              empty={<NoRows noun="images" hint="Upload an archive, or push one with docker push." />}
              columns={{
                Name: (i) => (
                  <>
                    {nameOf(i)} {i.missing && <Badge status="missing" />}
                  </>
                ),
                Tags: (i) => i.tags.join(", ") || <Badge status="untagged" />,
                Digest: (i) => <Digest digest={i.digest} />,
                Platforms: (i) => i.platforms.join(", ") || i.artifact_type,
                Size: (i) => bytes(i.size),
                Pushed: (i) => time(i.push_time),
                Jobs: (i) => (
                  <div className="row">
                    {jobsOf(i).map((use) => (
                      <JobLink key={use.job} use={use} />
                    ))}
                  </div>
                ),
                Actions: (i) => <Delete image={i} />,
              }}
              sortBy={{ Name: nameOf, Size: (i) => num(i.size), Pushed: (i) => instant(i.push_time) }}
            />
            {num(page.used_bytes) > 0 && <small>The namespace's images use {bytes(page.used_bytes)}.</small>}
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </>
  );
}

function Delete({ image }: { image: Image }) {
  const { namespace, repository, digest } = image;
  const params = { path: { name: `${repository}@${digest}` }, query: { namespace } };
  return (
    <Action
      label="Delete"
      tone="danger"
      title={`Delete this image of ${repository}?`}
      need={["image-push", namespace]}
      run={() => api.DELETE("/v1/container-images/{name}", { params })}
    >
      <p>
        The image pushed on {time(image.push_time)} is permanently deleted with its tags and signatures. This fails
        while a version in a job's history needs it.
      </p>
    </Action>
  );
}

/** ImageUses lists the digests that active jobs run, from any registry. */
export function ImageUses() {
  const { page_token } = useList([]);
  const query = { namespace: useNamespace(), page_token };
  const uses = useQuery("get", "/v1/image-uses", { params: { query } }, listOptions);
  return (
    <>
      <Load query={uses}>
        {(page) => (
          <div className="card stack">
            <Table
              rows={page.uses}
              id={(u) => [u.namespace, u.job, u.group, u.task, u.image, u.digest].join("/")}
              empty="No active job uses an image."
              columns={{
                Image: (u) => u.image.replace(/@.*/, ""),
                Digest: (u) => (
                  <>
                    <Digest digest={u.digest} /> {!u.pinned && <Badge status="unpinned" />}
                  </>
                ),
                Namespace: (u) => u.namespace,
                Job: (u) => <JobLink use={u} />,
                Task: (u) => `${u.group}.${u.task}`,
                Version: (u) => u.job_version,
                Instances: (u) => u.instances,
              }}
              sortBy={{ Image: (u) => u.image, Job: (u) => u.job }}
            />
            <Pager next={page.next_page_token} />
          </div>
        )}
      </Load>
    </>
  );
}
