import { post } from "../../api/streams";
import type { Streams } from "../../api/types";
import { bytes } from "../../format";
import { fileImage, push } from "../../oci/image";

type Change = Streams["/v1/packs/{name}/change"]["request"];

/**
 * withUploads does what `berth pack install -upload` does: it turns each file into an image, and returns the request
 * with its variable set to that. The images are pushed only after a dry run has succeeded.
 */
export async function withUploads<T extends Change>(
  request: T,
  uploads: Record<string, File>,
  report: (file: string, message: string) => void,
): Promise<T> {
  const repository = `${request.namespace}/packs/${request.name}/upload`;
  const images = [];
  for (const [variable, file] of Object.entries(uploads)) {
    report(file.name, "reading");
    const image = await fileImage(`upload/${variable}`, file);
    const reference = `images.berth/${repository}:${variable}@${image.manifests[0]!.digest}`;
    request = { ...request, values: { ...request.values, [variable]: reference } };
    images.push({ variable, file, image });
  }
  if (request.dry_run || images.length === 0) return request;
  await post("/v1/packs/{name}/change", { ...request, dry_run: true });
  for (const { variable, file, image } of images) {
    const onProgress = (sent: number, size: number) => report(file.name, `uploaded ${bytes(sent)} of ${bytes(size)}`);
    await push(image, repository, variable, { onProgress });
  }
  return request;
}
