// Input that forms must neither lose nor change. Run by e2e/testdata/netns/console_full.txtar.
import { expect } from "@playwright/test";
import { berth, button, card, confirm, fill, inspect, open, row, signIn, tab, test } from "./fixtures";
import { enter, save } from "./form";

const { ADMIN, WORK } = process.env;
const dialog = (page) => page.getByRole("dialog");

/** tenant creates a namespace, and returns a token that has no other access. */
function tenant(name) {
  berth("namespace", "apply", name);
  return berth("token", "create", name, `developer:${name}`);
}

const call = async (page, method, path, data?) => {
  const response = await page.request.fetch(path, { method, data, headers: { Authorization: `Bearer ${ADMIN}` } });
  await expect(response).toBeOK();
  return response.json();
};

test("errors appear while typing, and only at entered values", async ({ page }) => {
  await signIn(page, tenant("green"), "resources/service_route/new");
  await call(page, "PUT", "/v1/resources/service_route/taken", {
    namespace: "green",
    spec: { routes: [{ service: "api" }] },
  });
  const [name, service] = ["Name", "Service"].map((label) => page.getByLabel(label, { exact: true }));
  const marked = page.locator("[aria-invalid=true]");
  await name.fill("Not a name");
  await expect(name).toHaveAccessibleDescription(/invalid/);
  await expect(marked).toHaveCount(1);
  await name.fill("");
  await page.getByText("More settings").click();
  await service.fill("Not a name");
  await expect(service).toHaveAccessibleDescription(/^invalid name/);
  await expect(marked).toHaveCount(1);
  await fill(page, { Name: "taken", Service: "api" });
  await expect(name).toHaveAccessibleDescription(/already exists/);
  await fill(page, { Name: "free", "Eject after": "often" });
  await expect(page.getByLabel("Eject after")).toHaveAccessibleDescription(/^Enter a whole number/);
  await expect(page.getByLabel("Eject after")).toBeFocused();
  await inspect(page, "form-typing");
  await button(page, "Review").click();
  await expect(page.getByRole("alert")).toBeVisible();
  await button(page, "Discard draft").click();
  await expect(marked.or(page.getByRole("alert"))).toHaveCount(0);

  await page.goto("resources/vm/new");
  const sizes = () =>
    page.locator("#spec-size").evaluate((e: HTMLInputElement) => [...e.list.options].map((o) => o.value));
  await expect.poll(sizes).toContain("medium");
});

test("a draft survives the HCL view and a removed row, but not its resource", async ({ page }) => {
  await signIn(page, tenant("blue"), "resources/service_route/new");
  const url = "/v1/resources/service_route/shop?namespace=blue";
  const routes = ["a", "b", "c"].map((name, i) => ({ service: name, path: `/${name}`, eject_after: i + 1 }));
  await fill(page, { Name: "shop" });
  await enter(page, "berth.v1.ServiceRoute", { routes });
  await button(page, "HCL").click();
  await expect(page.getByRole("textbox", { name: "Spec in HCL" })).toContainText('"/c"');
  await button(page, "HCL").click();
  await button(page, "Remove route 2").click();
  await save(page);
  expect((await call(page, "GET", url)).spec.routes).toMatchObject([routes[0], routes[2]]);

  await tab(page, "Edit");
  await page.locator("#spec-routes-0-path").fill("/draft");
  await page.reload();
  await expect(page.locator("#spec-routes-0-path")).toHaveValue("/draft");
  await call(page, "DELETE", url);
  await call(page, "PUT", url.split("?")[0], { namespace: "blue", spec: { routes: [routes[1]] } });
  await expect(page.locator("#spec-routes-0-path")).toHaveValue("/b");
  await expect(button(page, "Discard draft")).toHaveCount(0);
});

test("a variable keeps empty values, line breaks and unusual keys, and other tenants do not find it", async ({
  page,
}) => {
  await signIn(page, tenant("gold"), "variables");
  const items = { "example.com/key": "one\n\ntwo\n\n", empty: "", old: " x " };
  await button(page, "Create").click();
  await fill(dialog(page), { Name: "app/keys" });
  for (const [i, [key, value]] of Object.entries(items).entries()) {
    if (i > 0) await button(page, "Add an item").click();
    await page.getByLabel("Key", { exact: true }).nth(i).fill(key);
    await page.getByLabel("Value", { exact: true }).nth(i).fill(value);
  }
  await button(dialog(page), "Create").click();
  await button(row(page, "app/keys"), "Edit").click();
  await page.getByLabel("Key", { exact: true }).last().fill("renamed");
  await page.getByLabel("Value", { exact: true }).last().press("End");
  await page.keyboard.press("Enter");
  await button(page, "Save").click();
  await expect(row(page, "app/keys")).toContainText("renamed");
  const stored = await call(page, "GET", "/v1/variables/app/keys?namespace=gold");
  expect(stored.items).toEqual({ ...items, old: undefined, renamed: " x \n" });

  const finder = page.getByLabel("Find anything");
  for (const text of ['a+b ("\\', "%", "é*"]) {
    await page.getByLabel("Search variables").fill(text);
    await finder.fill(text);
    await expect(page.getByText("Nothing matches.")).toBeVisible();
    await expect(page.getByText("No variables match.")).toBeVisible();
  }
  await finder.fill("app/keys");
  await expect(page.getByRole("option", { name: "app/keys Variable in gold" })).toBeVisible();
  await button(page, "Sign out").click();
  await signIn(page, tenant("grey"));
  await finder.fill("app/keys");
  await expect(page.getByText("Nothing matches.")).toBeVisible();
});

test("a dialog does not undo another user's change", async ({ page }) => {
  berth("namespace", "apply", "lab", "-quota", "cpu=64,best_effort_cpu=2,best_effort_memory=1GiB");
  await signIn(page, ADMIN, "namespaces");
  const describe = async (meanwhile?) => {
    await button(row(page, /^lab/), "Edit").click();
    await fill(dialog(page), { Description: "changed" });
    await meanwhile?.();
    await button(page, "Save").click();
  };
  await describe(async () => {
    berth("namespace", "apply", "lab", "-quota", "cpu=32,best_effort_cpu=2,best_effort_memory=1GiB");
    await expect(page.locator("td", { hasText: "32 CPU" })).toBeVisible();
  });
  await expect(page.getByRole("alert")).toContainText("This has changed since");
  await button(page, "Cancel").click();
  const before = await call(page, "GET", "/v1/namespaces/lab");
  await describe();
  await expect(row(page, /^lab changed/)).toContainText("32 CPU, 2 best-effort CPU, 1 GiB best-effort memory");
  expect((await call(page, "GET", "/v1/namespaces/lab")).quota).toEqual(before.quota);
});

test("leaving the page during an upload asks first", async ({ page }) => {
  await signIn(page, ADMIN, "images");
  await page.route("**/v1/images/held?*", () => {});
  await button(page, "Upload").click();
  await page.getByLabel("File (").setInputFiles(`${WORK}/tiny.img`);
  await fill(dialog(page), { Name: "held" });
  const started = page.waitForRequest("**/v1/images/held?*");
  await button(dialog(page), "Upload").click();
  await started;
  const asked = page.waitForEvent("dialog").then((question) => question.dismiss().then(() => question.type()));
  await page.close({ runBeforeUnload: true });
  expect(await asked).toBe("beforeunload");
  await expect(dialog(page)).not.toContainText("The work continues");
  await button(page, "Cancel").click();
  await expect(row(page, "held")).toHaveCount(0);
});

test.describe(() => {
  test.use({ timezoneId: "Europe/Berlin" });

  test("an operator changes the scheduler's settings and reserves nodes", async ({ page }) => {
    await signIn(page, ADMIN);
    await open(page, "Scheduling");
    const before = await call(page, "GET", "/v1/operator/scheduler");
    await button(card(page, "Scheduler"), "Edit").click();
    await page.getByLabel("Strategy").selectOption("spread");
    await inspect(page, "scheduler-dialog");
    await button(page, "Save").click();
    await expect(dialog(page)).toBeHidden();
    const after = await call(page, "GET", "/v1/operator/scheduler");
    expect(after).toEqual({ ...before, strategy: "spread", modify_revision: after.modify_revision });

    await button(page, "Create").click();
    await fill(dialog(page), { Name: "course", Namespaces: "default", Start: "2100-01-04T09:00" });
    await page.keyboard.press("Enter");
    await expect(page.getByRole("alert")).toContainText("Node IDs: the reservation has no nodes");
    await page.getByText("Recurring periods").click();
    await fill(dialog(page), { Nodes: "n1, n2", "Begin (cron)": "0 8 * * 1", "End (cron)": "0 18 * * 1" });
    await inspect(page, "reservation-dialog");
    await page.keyboard.press("Enter");
    await expect(row(page, "course").getByRole("link")).toHaveText([/^n[12]$/, /^n[12]$/]);
    expect(await call(page, "GET", "/v1/reservations/course")).toMatchObject({
      start_time: "2100-01-04T08:00:00Z",
      schedule: { begin: "0 8 * * 1", end: "0 18 * * 1" },
    });
    await inspect(page, "scheduling");
    await confirm(page, row(page, "course"), "Delete", "accept all work");
    await expect(page.getByText("No nodes are reserved.")).toBeVisible();
  });
});
