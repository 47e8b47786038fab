// Container images that the browser pushes to the cluster's registry at /v2/.
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { send } from "../api/client";
import { put, type Transfer } from "../api/upload";
import { sum } from "../format";
import { tarOf } from "./tar";

export const prefix = "application/vnd.oci.image";

/** Part is a blob or a manifest. */
export interface Part {
  mediaType: string;
  digest: string;
  content: Blob;
}

/** Image lists each manifest after those that it contains, so the last one identifies the image. */
export interface Image {
  blobs: Part[];
  manifests: Part[];
}

/** partOf hashes content as a stream. WebCrypto cannot, and is unavailable over plain HTTP. */
export async function partOf(mediaType: string, content: Blob): Promise<Part> {
  const [hash, reader] = [sha256.create(), content.stream().getReader()];
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) hash.update(chunk.value);
  return { mediaType, digest: `sha256:${bytesToHex(hash.digest())}`, content };
}

export const jsonPart = (mediaType: string, value: unknown) => partOf(mediaType, new Blob([JSON.stringify(value)]));

export async function imageOf(config: Part, layers: Part[]): Promise<Image> {
  const describe = ({ mediaType, digest, content }: Part) => ({ mediaType, digest, size: content.size });
  const mediaType = `${prefix}.manifest.v1+json`;
  const manifest = { schemaVersion: 2, mediaType, config: describe(config), layers: layers.map(describe) };
  return { blobs: [config, ...layers], manifests: [await jsonPart(mediaType, manifest)] };
}

/** fileImage returns an image with one file, as ocirepo.FileImage does. */
export async function fileImage(path: string, file: Blob): Promise<Image> {
  const layer = await partOf(`${prefix}.layer.v1.tar`, tarOf(path, file));
  const config = {
    architecture: "unknown",
    os: "unknown",
    config: {},
    rootfs: { type: "layers", diff_ids: [layer.digest] },
  };
  return imageOf(await jsonPart(`${prefix}.config.v1+json`, config), [layer]);
}

/** push stores an image in "NAMESPACE/REPOSITORY" under a tag. */
export async function push({ blobs, manifests }: Image, repository: string, tag: string, transfer: Transfer) {
  const base = `/v2/${repository.split("/").map(encodeURIComponent).join("/")}`;
  const { signal, onProgress } = transfer;
  const total = sum(blobs, (blob) => blob.content.size);
  let done = 0;
  for (const { digest, content } of blobs) {
    const started = await send(new Request(`${base}/blobs/uploads/`, { method: "POST", signal }));
    const url = new URL(started.headers.get("Location")!, location.href);
    url.searchParams.set("digest", digest);
    await put(url.pathname + url.search, content, { signal, onProgress: (sent) => onProgress(done + sent, total) });
    done += content.size;
  }
  for (const part of manifests) {
    const url = `${base}/manifests/${part === manifests.at(-1) ? encodeURIComponent(tag) : part.digest}`;
    const headers = { "Content-Type": part.mediaType };
    await send(new Request(url, { method: "PUT", headers, body: part.content, signal }));
  }
}
