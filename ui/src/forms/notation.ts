// Conversions between the API's values and the notation of specs, such as "4GiB" and "1h30m". They are exact.
import type { ScalarType } from "./fields";

type Units = Record<string, bigint>;

const binary: Units = { PiB: 1n << 50n, TiB: 1n << 40n, GiB: 1n << 30n, MiB: 1n << 20n, KiB: 1n << 10n };
const decimal: Units = { PB: 10n ** 15n, TB: 10n ** 12n, GB: 10n ** 9n, MB: 10n ** 6n, kB: 1000n, B: 1n };
const second = 10n ** 9n;
const times: Units = {
  d: 86_400n * second,
  h: 3600n * second,
  m: 60n * second,
  s: second,
  ms: 10n ** 6n,
  us: 1000n,
  ns: 1n,
};

/** scale returns a decimal number times unit / base, rounded up. */
function scale(number: string, unit: bigint, base = 1n): bigint {
  const [whole = "", fraction = ""] = number.split(".");
  const divisor = base * 10n ** BigInt(fraction.length);
  return (BigInt(whole + fraction) * unit + divisor - 1n) / divisor;
}

/** decimalOf formats n / 10^digits without trailing zeros. */
function decimalOf(n: bigint, digits: number): string {
  const text = String(n).padStart(digits + 1, "0");
  return `${text.slice(0, -digits)}.${text.slice(-digits)}`.replace(/\.?0*$/, "");
}

const baseOf = (type: ScalarType) => (type === "mib" ? binary.MiB! : binary.KiB!);

function formatDuration(nanoseconds: bigint): string {
  let text = "";
  for (const [name, unit] of Object.entries(times)) {
    if (nanoseconds >= unit) text += `${nanoseconds / unit}${name}`;
    nanoseconds %= unit;
  }
  return text || "0s";
}

/** format returns the text of a value of the API. */
export function format(type: ScalarType, value: unknown): string {
  const text = String(value);
  if (type === "duration" && /^[\d.]+s$/.test(text)) return formatDuration(scale(text.slice(0, -1), second));
  if (!/^\d+$/.test(text)) return text;
  if (type === "milli") return decimalOf(BigInt(text), 3);
  if (type !== "mib" && type !== "kib") return text;
  const bytes = BigInt(text) * baseOf(type);
  const [name, unit] = Object.entries(binary).find(([, unit]) => bytes >= unit && bytes % unit === 0n) ?? ["B", 1n];
  return `${bytes / unit}${name}`;
}

const amount = String.raw`(\d+(?:\.\d+)?|\.\d+) ?`;

function parseSize(type: ScalarType, text: string): string {
  const [, number, name = ""] = new RegExp(`^${amount}([A-Za-z]+B|B)$`).exec(text) ?? [];
  const unit = binary[name] ?? decimal[name];
  if (!number || !unit) throw new Error("Enter a size with a unit, such as 512MiB or 4GiB.");
  return String(scale(number, unit, baseOf(type)));
}

function parseCores(text: string): string {
  if (/^\d+ ?m$/.test(text)) return String(BigInt(text.slice(0, -1)));
  if (/^(\d+|\d*\.\d{1,3})$/.test(text)) return String(scale(text, 1000n));
  throw new Error("Enter a number of cores, such as 2 or 0.5, or of millicores, such as 500m.");
}

function parseDuration(text: string): string {
  let total = 0n;
  const rest = text.replace(new RegExp(`${amount}(ms|us|ns|[dhms]) ?`, "g"), (_, number: string, name: string) => {
    total += scale(number, times[name]!);
    return "";
  });
  if (rest || !text) throw new Error("Enter a duration with units, such as 30s, 1h30m or 7d.");
  return `${decimalOf(total, 9)}s`;
}

/** parse returns the API's value for a text, or throws an error for the user. The API accepts numbers as strings. */
export function parse(type: ScalarType, input: string): string | boolean {
  const text = input.trim();
  switch (type) {
    case "string":
      return input;
    case "bool":
      return text === "true";
    case "integer":
      if (!/^-?\d+$/.test(text)) throw new Error("Enter a whole number.");
      return String(BigInt(text));
    case "number":
      if (!text || !Number.isFinite(Number(text))) throw new Error("Enter a number.");
      return String(Number(text));
    case "duration":
      return parseDuration(text);
    case "milli":
      return parseCores(text);
    default:
      return parseSize(type, text);
  }
}

/** parseFree reads a value of any type: a number, a boolean, a list, an object or a quoted string, or else plain text. */
export function parseFree(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

export const formatFree = (value: unknown) =>
  typeof value === "string" && parseFree(value) === value ? value : JSON.stringify(value);
