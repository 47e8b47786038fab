// Needs the cluster of e2e/testdata/netns/console_projects.txtar.
import { expect } from "@playwright/test";
import { berth, button, card, confirm, fill, open, row, shot, signIn, test } from "./fixtures";

const { OPERATOR } = process.env;
const password = "correct horse battery";

/** act opens an action's dialog, fills in its fields, selects its choices, and submits it. */
async function act(page, scope, label, fields, choices = {}) {
  await button(scope, label).click();
  const dialog = page.getByRole("dialog");
  await fill(dialog, fields);
  for (const [name, value] of Object.entries(choices)) await dialog.getByLabel(name).selectOption(value);
  await dialog.getByRole("button").last().click();
  await expect(dialog).toBeHidden();
}

async function accept(page, link) {
  await page.goto(link);
  await fill(page, { "New password": password, "Repeat it": password });
  await button(page, "Set password").click();
  await expect(page.getByRole("heading", { name: "Project shop" })).toBeVisible();
}

test("an invited owner starts workloads, and adds and removes a member", async ({ page, browser, baseURL }) => {
  test.slow();
  const other = () => browser.newPage({ baseURL, ignoreHTTPSErrors: true });
  const operator = await other();
  await signIn(operator, OPERATOR, "projects");
  await act(operator, operator, "Create", { Name: "shop", Owner: "alice", "CPU threads": "4" });
  await expect(card(operator, "New project")).toContainText(/gateway created.*backup skipped/);
  await shot(operator, "project-created");
  await accept(page, await operator.getByLabel("Invitation").inputValue());
  await operator.close();
  await expect(card(page, "Quota")).toContainText("0 of 4");
  await expect(page.getByRole("link", { name: "Nodes", includeHidden: true })).toHaveCount(0);

  await page.getByRole("link", { name: "Create a VM" }).click();
  await expect(page.getByRole("checkbox", { name: "default" })).toBeChecked();
  await page.getByLabel("Image", { exact: true }).selectOption("tiny");
  await page.getByLabel("Size", { exact: true }).selectOption("tiny");
  await fill(page, { Name: "db" });
  await button(page, "Create").click();
  await expect(page.locator("main > header .badge")).toHaveText(["running"], { timeout: 120_000 });
  await expect(page.getByRole("main")).toContainText("10.64.");
  await expect(page.getByRole("alert")).toHaveCount(0);

  berth("image", "import", "-n", "shop", "web:1", "web.tar");
  await page.goto("");
  await page.getByRole("link", { name: "Run a container" }).click();
  await fill(page, { Name: "web", Image: "images.berth/shop/web:1", "Container port": "8080" });
  await button(page, "Review").click();
  // A busy server refuses the calls of a tenant that exceeds its share.
  const refusal = { status: 429, headers: { "Retry-After": "1" }, json: {} };
  await page.route("**/v1/jobs/plan", (route) => route.fulfill(refusal), { times: 2 });
  await button(page, "Plan").click();
  await expect(card(page, "Plan for new job shop/web")).toBeVisible();
  await button(page, "Run").click();
  await expect(page.getByRole("main")).toContainText(/Created by\s*alice/);
  const running = () =>
    berth("alloc", "status", "-n", "shop", "-json", "-filter", 'job == "web" and status == "running"');
  await expect.poll(running, { timeout: 120_000 }).toContain("10.64.");

  await open(page, "Projects");
  await page.getByRole("link", { name: "shop" }).click();
  await act(page, card(page, "Members"), "Add", { Name: "bob" }, { Kind: "new", Role: "viewer" });
  const bob = await other();
  await accept(bob, await page.getByLabel("Invitation").inputValue());
  await expect(button(card(bob, "Members"), "Add")).toBeDisabled();
  await act(page, card(page, "Service accounts"), "Create", { Name: "ci" });
  expect(berth("job", "status", "-token", await page.getByLabel("Secret").inputValue(), "web")).toContain("alice");
  await expect(card(page, "History")).toContainText("bob");
  await shot(page, "project");

  // Another project needs a confirmation for the user whom alice has invited.
  const admin = await other();
  await signIn(admin, OPERATOR, "projects");
  await button(admin, "Create").click();
  await fill(admin.getByRole("dialog"), { Name: "lab", Owner: "bob" });
  await button(admin.getByRole("dialog"), "Create").click();
  await expect(admin.getByRole("dialog")).toContainText('invited by the tenant "alice"');
  await button(admin.getByRole("dialog"), "Confirm").click();
  await expect(card(admin, "New project")).toContainText("bob has the role owner");
  await admin.close();

  await confirm(page, row(card(page, "Members"), /^bob/), "Remove", "loses its role");
  await bob.goto("projects/shop");
  await expect(bob.getByRole("alert")).toContainText("permission denied");
});
