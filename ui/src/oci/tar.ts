// The parts of the tar format that image archives and layers need. Content stays in its Blob, and is not read.

const block = 512;
const maxFiles = 100_000;

const textOf = (bytes: Uint8Array, from: number, length: number) =>
  new TextDecoder().decode(bytes.subarray(from, from + length)).replace(/\0.*/s, "");

/** sizeOf reads a size in octal, or from 8 GiB in base 256. */
const sizeOf = (header: Uint8Array) =>
  header[124]! & 0x80
    ? header.subarray(125, 136).reduce((n, byte) => n * 256 + byte, 0)
    : parseInt(textOf(header, 124, 12), 8);

const clean = (path: string) => new URL(path, "file:///").pathname.slice(1);

/** readTar locates the files of an archive, and resolves the links with which docker save repeats a layer. */
export async function readTar(archive: Blob): Promise<(name: string) => Blob | undefined> {
  const [files, links] = [new Map<string, Blob>(), new Map<string, string>()];
  let extended = "";
  for (let offset = 0, n = 0; offset < archive.size; n++) {
    const header = new Uint8Array(await archive.slice(offset, offset + block).arrayBuffer());
    if (header[0] === 0) break;
    const record = (key: string) => new RegExp(`^\\d+ ${key}=(.*)$`, "m").exec(extended)?.[1];
    const size = Number(record("size") ?? sizeOf(header));
    if (textOf(header, 257, 5) !== "ustar" || !(size >= 0) || n === maxFiles)
      throw new Error("The file is not a tar archive. Create one with docker save or skopeo copy.");
    const content = archive.slice(offset + block, offset + block + size);
    if (content.size < size) throw new Error("The archive is truncated.");
    const [type, name] = [textOf(header, 156, 1), clean(record("path") ?? textOf(header, 0, 100))];
    if (type === "0" || type === "") files.set(name, content);
    if (type === "2") links.set(name, clean(`${name}/../${textOf(header, 157, 100)}`));
    extended = type === "x" ? await content.slice(0, 1 << 16).text() : "";
    offset += block + Math.ceil(size / block) * block;
  }
  return (name) => files.get(links.get(clean(name)) ?? clean(name));
}

/** tarOf returns an archive with one read-only file. */
export function tarOf(name: string, content: Blob): Blob {
  if (name.length > 100 || content.size >= 2 ** 33) throw new Error("The file is too large. Use berth pack install.");
  const header = new Uint8Array(block);
  const write = (offset: number, text: string) => new TextEncoder().encodeInto(text, header.subarray(offset));
  const octal = (n: number, digits: number) => `${n.toString(8).padStart(digits, "0")}\0`;
  write(0, name);
  write(100, `${octal(0o444, 7)}${octal(0, 7)}${octal(0, 7)}${octal(content.size, 11)}${octal(0, 11)}        0`);
  write(257, "ustar\x0000");
  write(329, octal(0, 7).repeat(2));
  const checksum = header.reduce((sum, byte) => sum + byte);
  write(148, octal(checksum, 6));
  return new Blob([header, content, new Uint8Array(((block - (content.size % block)) % block) + 2 * block)]);
}
