// Every kind in its generated form. Run by e2e/testdata/netns/console_forms.txtar.
import { expect } from "@playwright/test";
import { accessible, berth, button, card, fill, open, shot, tab, test } from "./fixtures";
import { enter, messages, save } from "./form";

const { WORK } = process.env;

interface Case {
  name?: string;
  /** spec replaces fields of the kind's example. */
  spec?: object;
  /** edit changes fields. Its lists are at least as long as the stored ones. */
  edit: object;
}

/** cases are in the order of their references. */
const cases: Record<string, Case> = {
  //CASES
};

const kindsOf = async (page) => (await (await page.request.get("/v1/resources")).json()).kinds.filter((k) => !k.managed_by);

const exported = () => JSON.parse(berth("get", "all", "-A", "-o", "json"));

test("an empty cluster shows the next step", async ({ page }) => {
  await page.goto("");
  const steps = card(page, "Set up the cluster");
  await expect(steps.getByRole("listitem").first()).toHaveText("Add a host done");
  await expect(steps.locator("[aria-current=step]")).toContainText("berth storage enable");
  await shot(page, "setup");
  await steps.getByRole("link", { name: "connect existing storage" }).click();
  await expect(page.getByRole("heading", { name: "New storage pool" })).toBeVisible();
});

test("every kind has a case", async ({ page }) => {
  expect(Object.keys(cases).sort()).toEqual((await kindsOf(page)).map((kind) => kind.name).sort());
});

for (const [kindName, { name: given = "demo", spec: changes, edit }] of Object.entries(cases)) {
  test(`create and edit ${kindName}`, async ({ page }) => {
    const kind = (await kindsOf(page)).find((k) => k.name === kindName);
    const name = kind.scope === "per-namespace" ? "default" : kind.fixed_name || given;
    const spec = JSON.parse(JSON.stringify({ ...kind.example, ...changes }));
    const url = `/v1/resources/${kindName}/${name}`;
    const expectStored = async (spec) => {
      const response = await page.request.put(url, { data: { spec, dry_run: true } });
      expect(await response.json()).toMatchObject({ unchanged: true });
    };

    await page.goto(`resources/${kindName}/new`);
    if (!kind.fixed_name && kind.scope !== "per-namespace") await page.getByLabel("Name", { exact: true }).first().fill(name);
    await enter(page, kind.message, spec);
    await accessible(page);
    await shot(page, `kind-${kindName}-form`);
    await save(page);
    await expectStored(spec);
    await accessible(page);
    await shot(page, `kind-${kindName}`);

    const [before, stored] = [exported(), (await (await page.request.get(url)).json()).spec];
    await tab(page, "Edit");
    await enter(page, kind.message, edit);
    await save(page);
    await expectStored({ ...stored, ...edit });
    const after = exported();
    for (const field of messages[kind.message].filter((f) => f.name in edit)) {
      const [old, now] = [before, after].map((all) => all[kindName]?.[name] ?? {});
      const key = field.name in now ? field.name : field.spelling;
      if (after[kindName]?.[name]) expect(now[key]).not.toEqual(old[key]);
      old[key] = now[key];
    }
    expect(after).toEqual(before);
  });
}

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
  const sample = (f) => (f.message ? fullSpec(f.message) : (f.values?.at(-1) ?? (f.optional && f.type === "bool" ? false : samples[f.type])));
  const fields = messages[message].map((f) => [f.name, f.list ? [sample(f), ...(f.message ? [] : [sample(f)])] : sample(f)]);
  return { ...Object.fromEntries(fields), later_field: { kept: [1] } };
}

test("an edit sends back every field of every kind", async ({ page }) => {
  test.slow();
  for (const kind of await kindsOf(page)) {
    const spec = fullSpec(kind.message);
    const [resource] = (await (await page.request.get(`/v1/resources/${kind.name}`)).json()).resources;
    const url = `**/v1/resources/${kind.name}/${resource.name}*`;
    await page.route(url, (route) => route.fulfill({ json: { ...resource, spec, unchanged: true, warnings: [] } }));
    await page.goto(`resources/${kind.name}/${resource.namespace || "-"}/${resource.name}/edit`);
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
  await expect.poll(() => network.evaluate((e: HTMLInputElement) => [...e.list.options].map((o) => o.value))).toEqual(["shop"]);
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
      await accessible(page);
      await shot(page, `menu-${name.toLowerCase().replaceAll(" ", "-")}-${colorScheme}`);
    }
  });
}
