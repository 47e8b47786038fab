// Job specs for the short forms.
import type { Form } from "../../components/Action";

/** quote returns an HCL string in which the text cannot start a template or end the string. */
const quote = (text: string) => JSON.stringify(text.trim()).replace(/([$%])\{/g, "$1$1{");

/** block indents its lines, and omits those that are empty. */
const block = (header: string, ...lines: string[]) =>
  [`${header} {`, ...lines.filter(Boolean).map((line) => line.replace(/^/gm, "  ")), "}"].join("\n");

function job(form: Form, driver: string, config: string[], group: string[], resources: string[]): string {
  const name = quote(form("name"));
  return `${block(
    `job ${name}`,
    form("namespace") && `namespace = ${quote(form("namespace"))}`,
    block(
      `group ${name}`,
      ...group,
      block(
        `task ${name}`,
        `driver = "${driver}"`,
        block("config", `image = ${quote(form("image"))}`, ...config),
        block("resources", `cpu    = ${quote(form("cpu"))}`, `memory = ${quote(form("memory"))}`, ...resources),
      ),
    ),
  )}\n`;
}

const gpus = (form: Form) => (Number(form("gpus")) > 0 ? `device "gpu" { count = ${Number(form("gpus"))} }` : "");
const port = (name: string, to: string) => to && block("network", `port "${name}" { to = ${Number(to)} }`);

export const containerSpec = (form: Form) =>
  job(form, "container", [], [`count = ${Number(form("count"))}`, port("http", form("port"))], [gpus(form)]);

export const vmSpec = (form: Form) =>
  job(
    form,
    "qemu",
    [
      form("disk") && `disk "root" { size = ${quote(form("disk"))} }`,
      form("key") && block("cloud_init", `ssh_keys = [${quote(form("key"))}]`),
    ],
    [form("key") && port("ssh", "22")],
    [gpus(form)],
  );

export const exampleSpec = `job "hello" {
  group "hello" {
    task "hello" {
      driver = "exec"
      config {
        command = "sh"
        args    = ["-c", "while true; do date; sleep 1; done"]
      }
    }
  }
}
`;
