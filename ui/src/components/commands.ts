// The server's advice names CLI commands. This file replaces them with the console's pages and buttons.
import { equivalents, type Part } from "./equivalents";

export type { Part };

/** prose matches the words with which a sentence continues after a command. They are not values. */
const prose = "(?:and|as|brings|first|for|if|in|lists|on|or|prints|removes|shows|to|which|with)(?![\\w.[/=-]*[\\w\\]])";

const name = `(?!${prose})[a-z0-9](?:[\\w.[\\]-]*[\\w\\]])?`;
const value = `(?!${prose})(?:[\\w@](?:[^\\s,;)]*[\\w\\]])?(?:\\.\\.\\.)?|\\.\\.\\.)`;
const namespaceFlag = / -(?:A(?![\w-])|(?:n|namespace) (?:'\*'|[\w.-]*\w))/;

/** patternOf returns the expression for a usage. It captures the operands, and permits a namespace after any word. */
function patternOf(usage: string) {
  const namespace = `(?:${namespaceFlag.source})?`;
  const words = usage.split(" ").map((word) => {
    const bare = word.replace(/^\[|\]$/g, "");
    const text = ["NAME", "KIND"].includes(bare)
      ? `(${name})`
      : bare.replace(/[A-Z_]{2,}/g, (placeholder) => (placeholder === "KEY" ? "\\w+" : value));
    return `${word.startsWith("[") ? "(?:" : ""} ${text}(?![\\w=/-])${namespace}${word.endsWith("]") ? ")?" : ""}`;
  });
  return new RegExp(`^berth${words.join("")}`);
}

const usages = Object.entries(equivalents).map(([usage, equivalent]) => ({ pattern: patternOf(usage), ...equivalent }));

/** mention matches the start of a command, after the word that introduces it. */
const mention = /(?:^|(?<= ))(run:? |with:? )?(?=berth )/g;

/** moreArguments matches a flag, a placeholder or a qualified name. A final space precedes a remedy's setting. */
const moreArguments = /^(?:[/@]| (?:-|[A-Z_]{2,}\b|\w+[/=]|$))/;

/** match returns the equivalent of the command at the start of a text, if it covers all the command's arguments. */
function match(text: string) {
  for (const { pattern, page, button } of usages) {
    const [command, ...operands] = pattern.exec(text) ?? [];
    if (command && !moreArguments.test(text.slice(command.length))) return { command, operands, page, button };
  }
  return undefined;
}

/** namespaceIn returns the namespace that a command specifies, or "*" for all. */
function namespaceIn(command: string) {
  const word = namespaceFlag.exec(command)?.[0].split(" ").at(-1);
  return word === "-A" || word === "'*'" ? "*" : word;
}

/**
 * wordCommands replaces the commands in a text with the console's pages and buttons. `namespace` applies to commands
 * that specify none. A command stays if it does something that only the CLI can do.
 */
export function wordCommands(text: string, namespace?: string): Part[] {
  const parts: Part[] = [];
  let done = 0;
  for (const { 1: lead = "", index } of text.matchAll(mention)) {
    const found = index >= done && match(text.slice(index + lead.length));
    if (!found) continue;
    const { command, operands, page, button } = found;
    const end = index + lead.length + command.length;
    const imperative = lead !== "" || (index === 0 && !/^ (?:lists|prints|shows)\b/.test(text.slice(end)));
    const verb = lead.startsWith("with") ? (button ? "with " : "on ") : imperative ? (button ? "use " : "open ") : "";
    parts.push({ text: text.slice(done, index) + verb + (button ? `“${button}” on ` : "") });
    parts.push(page(namespaceIn(command) ?? namespace, ...operands));
    done = end;
  }
  return [...parts, { text: text.slice(done) }];
}
