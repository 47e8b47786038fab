import { imageOf, jsonPart, partOf, prefix, type Image } from "./image";
import { readTar } from "./tar";

interface Descriptor {
  mediaType: string;
  digest: string;
  annotations?: Record<string, string>;
}

interface Manifest {
  manifests?: Descriptor[];
  config?: Descriptor;
  layers?: Descriptor[];
}

type Find = (name: string) => Blob | undefined;

const maxManifestSize = 4_000_000;
const maxManifests = 1000;

const invalid = (reason: string) => new Error(`The image archive is invalid: ${reason}.`);
const several = (n: number) => new Error(`The archive has ${n} images. Save one image per archive.`);

/** pathOf checks the digest, which becomes part of the URL of a request with the user's token. */
function pathOf({ digest }: Descriptor): string {
  if (!/^[a-z0-9]+:[a-f0-9]+$/.test(digest)) throw invalid("it has a malformed digest");
  return `blobs/${digest.replace(":", "/")}`;
}

function need(find: Find, name: string): Blob {
  const file = find(name);
  if (!file) throw invalid(`it lacks ${name}`);
  return file;
}

async function readJson<T>(find: Find, name: string): Promise<T> {
  const text = await need(find, name).slice(0, maxManifestSize).text();
  try {
    return JSON.parse(text) as T;
  } catch {
    throw invalid(`${name} is not JSON`);
  }
}

/** compressionOf returns the suffix of a layer's media type. */
async function compressionOf(content: Blob) {
  const magic = new Uint8Array(await content.slice(0, 2).arrayBuffer()).join();
  return { "31,139": "+gzip", "40,181": "+zstd" }[magic] ?? "";
}

async function readLayout(find: Find): Promise<Image> {
  const image: Image = { blobs: [], manifests: [] };
  let visited = 0;
  const add = async (d: Descriptor, isRoot = false) => {
    if (++visited > maxManifests) throw invalid("it has too many manifests");
    const manifest = await readJson<Manifest>(find, pathOf(d));
    // docker save lists all platforms, but includes only those that were pulled.
    const present = manifest.manifests?.filter((child) => !isRoot || find(pathOf(child)));
    for (const child of present ?? []) await add(child);
    for (const blob of [manifest.config ?? [], manifest.layers ?? []].flat())
      image.blobs.push({ ...blob, content: need(find, pathOf(blob)) });
    image.manifests.push(
      present?.length === manifest.manifests?.length
        ? { ...d, content: need(find, pathOf(d)) }
        : await jsonPart(d.mediaType, { ...manifest, manifests: present }),
    );
  };
  const isSignature = ({ annotations = {} }: Descriptor) =>
    annotations["org.opencontainers.image.ref.name"]?.startsWith("sha256-") ||
    "io.containerd.manifest.subject" in annotations;
  const { manifests = [] } = await readJson<Manifest>(find, "index.json");
  const roots = [...new Map(manifests.filter((d) => !isSignature(d)).map((d) => [d.digest, d])).values()];
  if (roots.length !== 1) throw several(roots.length);
  await add(roots[0]!, true);
  return image;
}

async function readDocker(find: Find): Promise<Image> {
  const saved = await readJson<{ Config: string; Layers: string[] }[]>(find, "manifest.json");
  if (saved.length !== 1) throw several(saved.length);
  const layers = [];
  for (const content of saved[0]!.Layers.map((name) => need(find, name)))
    layers.push(await partOf(`${prefix}.layer.v1.tar${await compressionOf(content)}`, content));
  return imageOf(await partOf(`${prefix}.config.v1+json`, need(find, saved[0]!.Config)), layers);
}

/** readArchive returns the image in an OCI or Docker archive, which may be compressed with gzip. */
export async function readArchive(file: Blob): Promise<Image> {
  if ((await compressionOf(file)) === "+gzip") {
    file = await new Response(file.stream().pipeThrough(new DecompressionStream("gzip"))).blob().catch(() => {
      throw new Error("The file is corrupt, or too large to decompress in the browser.");
    });
  }
  const find = await readTar(file);
  return find("index.json") ? readLayout(find) : readDocker(find);
}
