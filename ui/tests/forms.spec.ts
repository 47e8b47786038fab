// Every kind in its generated form. Run by e2e/testdata/netns/console_forms.txtar.
import { expect } from "@playwright/test";
import { berth, button, card, fill, inspect, open, row, shot, shotTabs, tab, test } from "./fixtures";
import { enter, messages, save } from "./form";
import { cases } from "./kinds";

const kindsOf = async (page) =>
  (await (await page.request.get("/v1/resources")).json()).kinds.filter((k) => !k.managed_by);

/** visit opens a page without loading the console again. */
async function visit(page, path) {
  if (page.url() === "about:blank") return page.goto(path);
  await page.evaluate((path) => history.pushState(null, "", `/ui/${path}`), path);
}

const exported = () => JSON.parse(berth("get", "all", "-A", "-o", "json"));

test("an empty cluster shows the next step", async ({ page }) => {
  await page.goto("");
  const steps = card(page, "Set up the cluster");
  await expect(steps.getByRole("listitem").first()).toHaveText("Add a host done");
  await expect(steps.locator("[aria-current=step]")).toContainText("berth storage enable");
  await inspect(page, "setup");
  await steps.getByRole("link", { name: "connect existing storage" }).click();
  await expect(page.getByRole("heading", { name: "New storage pool" })).toBeVisible();
});

/** grown returns an edit that increases the first number of a spec. */
function grown({ message, example }) {
  const { name } = messages[message].find((f) => ["integer", "number", "mib"].includes(f.type) && f.name in example);
  return { [name]: Number(example[name]) + 1 };
}

async function createAndEdit(page, kind) {
  const { name: given = "demo", spec: changes, edit = grown(kind) } = cases[kind.name] ?? {};
  const named = !kind.fixed_name && kind.scope !== "per-namespace";
  const name = named ? given : kind.fixed_name || "default";
  const spec = JSON.parse(JSON.stringify({ ...kind.example, ...changes }));
  const url = `/v1/resources/${kind.name}/${name}`;
  const expectStored = async (spec) => {
    const response = await page.request.put(url, { data: { spec, dry_run: true } });
    expect(await response.json()).toMatchObject({ unchanged: true });
  };

  await visit(page, `resources/${kind.name}/new`);
  if (named) await page.getByLabel("Name", { exact: true }).first().fill(name);
  await enter(page, kind.message, spec);
  await inspect(page, `kind-${kind.name}-form`);
  await save(page);
  await expectStored(spec);
  await inspect(page, `kind-${kind.name}`);
  if (kind.name === "load_balancer") await shotTabs(page, "resource", "Details", "History", "Edit");
  if (!edit) return;

  const [before, stored] = [exported(), (await (await page.request.get(url)).json()).spec];
  await tab(page, "Edit");
  await enter(page, kind.message, edit);
  await save(page);
  await expectStored({ ...stored, ...edit });
  const after = exported();
  const [old, now] = [before, after].map((all) => all[kind.name]?.[name]); // an export omits operations
  for (const field of old ? messages[kind.message].filter((f) => f.name in edit) : []) {
    const key = field.name in now ? field.name : field.spelling;
    expect(now[key]).not.toEqual(old[key]);
    old[key] = now[key];
  }
  expect(after).toEqual(before);
}

test("every kind is created and edited in its form, and nothing else changes", async ({ page }) => {
  test.setTimeout(20 * 60_000);
  const position = (kind) => Object.keys(cases).indexOf(kind.name) >>> 0;
  for (const kind of (await kindsOf(page)).sort((a, b) => position(a) - position(b)))
    await test.step(kind.name, () => createAndEdit(page, kind));

  // The cluster now has a VM, and only jobs that resources own.
  await Promise.all([page.waitForResponse(/\/v1\/search\?.*kind=vm&/), page.goto("")]);
  const healthy = card(page, "Jobs").getByRole("link", { name: /\d healthy/ });
  await expect(healthy).toBeVisible();
  await expect(card(page, "Set up the cluster")).toHaveCount(0);
  await healthy.click();
  await expect(page.getByRole("link", { name: "db", exact: true })).toBeVisible();
  await open(page, "Allocations");
  await expect(row(page, "db.vm[0]").first()).toContainText("default");
  await open(page, "Silences");
  await expect(row(page, "job/*")).toContainText("2030,");
  await open(page, "Backups");
  await card(page, "Targets").getByRole("link", { name: "default" }).click();
  await expect(card(page, "Settings")).toContainText("/backups");
  await visit(page, "resources/security_group/default/demo");
  await expect(card(page, "Settings")).toContainText(/Ingress 1.*443.*Ingress 2/);
  await expect(page.locator("main > .notice", { hasText: "OVN" })).toBeVisible();
  await visit(page, "resources/nat64/new");
  await expect(page.getByLabel("DNS64", { exact: true })).toContainText("Default (Yes)");
  await expect(button(page, "Add mapping")).toBeVisible();
  await visit(page, "resources/notification/new");
  await expect(page.getByLabel("URL", { exact: true })).toBeVisible();
  await visit(page, "absent");
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Page not found");
  await shot(page, "not-found");
});

/** fullSpec sets every field of a message, and one that the console does not know. */
function fullSpec(message) {
  const samples = {
    string: " two\nlines ",
    bool: true,
    integer: "9007199254740993",
    number: "0.125",
    duration: "3723.5s",
    mib: "1537",
    kib: "2048",
    milli: "1250",
    map: { "a.b": "", constructor: "1" },
    counts: { a: "0" },
    free: { args: ["-c", "1"], text: "12", number: 12, nested: { on: true } },
  };
  const sample = (f) =>
    f.message ? fullSpec(f.message) : (f.values?.at(-1) ?? (f.optional && f.type === "bool" ? false : samples[f.type]));
  const fields = messages[message].map((f) => [
    f.name,
    f.list ? [sample(f), ...(f.message ? [] : [sample(f)])] : sample(f),
  ]);
  return { ...Object.fromEntries(fields), later_field: { kept: [1] } };
}

test("an edit sends back every field of every kind", async ({ page }) => {
  test.slow();
  for (const kind of await kindsOf(page)) {
    const spec = fullSpec(kind.message);
    const [resource] = (await (await page.request.get(`/v1/resources/${kind.name}`)).json()).resources;
    const url = `**/v1/resources/${kind.name}/${resource.name}*`;
    await page.route(url, (route) => route.fulfill({ json: { ...resource, spec, unchanged: true, warnings: [] } }));
    await visit(page, `resources/${kind.name}/${resource.namespace || "-"}/${resource.name}/edit`);
    await expect(page.locator(`.facts a[href$="/${kind.name}"]`)).toBeVisible();
    const input = page.locator("form :is(input:not([type]), textarea)").first();
    const text = await input.inputValue();
    await input.fill("1");
    await input.fill(text);
    const request = page.waitForRequest((r) => r.method() === "PUT");
    await button(page, "Review").click();
    expect((await request).postDataJSON().spec, kind.name).toEqual(spec);
  }
});

test("a picker offers existing objects, and a list is edited by keyboard", async ({ page }) => {
  await page.goto("resources/dns_zone/new");
  const network = page.getByLabel("Networks 1", { exact: true });
  await expect
    .poll(() => network.evaluate((e: HTMLInputElement) => [...e.list.options].map((o) => o.value)))
    .toEqual(["shop"]);
  await fill(page, { "Networks 1": "first" });
  await button(page, "Add to networks").press("Enter");
  await expect(page.getByLabel("Networks 2", { exact: true })).toBeFocused();
  await page.keyboard.type("second");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter"); // Move up
  await expect(network).toHaveValue("second");
  await page.keyboard.press("Tab");
  await button(page, "Remove networks 1").press("Enter");
  await expect(network).toHaveValue("first");
  await expect(button(page, "Add to networks")).toBeFocused();
});

for (const colorScheme of ["light", "dark"] as const) {
  test(`every page of the menu is accessible in the ${colorScheme} theme`, async ({ page }) => {
    test.slow();
    await page.emulateMedia({ colorScheme });
    await page.goto("");
    const links = page.getByRole("navigation", { name: "Main" }).locator("a");
    await expect(links.filter({ hasText: "Buckets" })).toHaveCount(1);
    for (const name of await links.allTextContents()) {
      await open(page, name);
      await expect(page.getByRole("heading", { level: 1 })).not.toHaveText("Page not found");
      await inspect(page, `menu-${name.toLowerCase().replaceAll(" ", "-")}-${colorScheme}`);
    }
  });
}
