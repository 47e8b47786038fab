// Run by e2e/testdata/netns/console_full.txtar.
import { expect } from "@playwright/test";
import { button, confirm, fill, open, row, shot, shotTabs, signIn, tab, test } from "./fixtures";
import { save } from "./form";

const { ADMIN, VIEWER, WORK } = process.env;
const dialog = (page) => page.getByRole("dialog");

test("upload an image", async ({ page }) => {
  await signIn(page, ADMIN, "images");
  await button(page, "Upload").click();
  await page.getByLabel("File (").setInputFiles(`${WORK}/tiny.img`);
  await fill(dialog(page), { Name: "uploaded", Checksum: `sha256:${"0".repeat(64)}` });
  await button(dialog(page), "Upload").click();
  await expect(page.getByRole("alert")).toContainText("checksum");
  await shot(page, "upload");
  await fill(page, { Checksum: "" });
  await button(dialog(page), "Upload").click();
  await expect(dialog(page)).toBeHidden();
  const digest = await row(page, "tiny").locator("code").textContent();
  await expect(row(page, "uploaded")).toContainText(digest);
  await shot(page, "images-uploaded");
  await shotTabs(page, "images", "Catalogue");
});

test("manage namespaces, policies and tokens", async ({ page }) => {
  await signIn(page, ADMIN, "namespaces");
  await button(page, "Create").click();
  await fill(page, { Name: "default", "CPU threads": "2.5", "Best-effort CPU": "2", Devices: "gpu=0.5" });
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toContainText("already exists");
  await fill(page, { Name: "shop" });
  await shot(page, "namespace-dialog");
  await page.keyboard.press("Enter");
  await button(row(page, "shop"), "Edit").click();
  await fill(page, { Description: "The shop" });
  await button(page, "Save").click();
  await expect(row(page, "The shop")).toContainText("2.5 CPU, 2 best-effort CPU, gpu=0.5");
  await shot(page, "namespaces");

  await open(page, "Policies");
  await button(page, "Create").click();
  await fill(page, { Name: "deploy", Namespace: "shop" });
  await page.getByLabel("submit").check();
  await shot(page, "policy-dialog");
  await button(dialog(page), "Create").click();
  await button(row(page, /^deploy/), "Edit").click();
  await page.getByLabel("logs").check();
  await button(page, "Save").click();
  await expect(row(page, /^deploy/)).toContainText(/shop: .*logs.*submit/);
  await shot(page, "policies");

  await open(page, "Tokens");
  await button(page, "Create").click();
  await fill(page, { Name: "pipeline", "Roles and policies": "deploy, viewer:default" });
  await page.keyboard.press("Enter");
  const headers = { Authorization: `Bearer ${await page.getByLabel("Secret").inputValue()}` };
  const status = async () => (await page.request.get("/v1/jobs?namespace=shop", { headers })).status();
  expect(await status()).toBe(200);
  await expect(row(page, "pipeline")).toContainText("active");
  await shot(page, "tokens");
  await confirm(page, row(page, "pipeline"), "Revoke", "stops working");
  await expect(row(page, "pipeline")).toContainText("revoked");
  expect(await status()).toBe(401);

  await open(page, "Namespaces");
  await confirm(page, row(page, "shop"), "Delete", "its quota");
  await expect(row(page, "shop")).toHaveCount(0);
  await expect(page.getByLabel("Remains of the namespace")).toContainText("policy deploy: now names shop.deleted");
  await open(page, "Policies");
  await confirm(page, row(page, /^deploy/), "Delete", "permanently deleted");
  await expect(row(page, /^deploy/)).toHaveCount(0);
});

test("another user's change to a resource is reported, and does not replace the draft", async ({ page }) => {
  await signIn(page, ADMIN, "resources/limits/new");
  await fill(page, { "Max priority": "60" });
  await save(page);
  await tab(page, "Edit");
  await fill(page, { "Max priority": "80" });
  const headers = { Authorization: `Bearer ${ADMIN}` };
  await page.request.put("/v1/resources/limits/default", { headers, data: { spec: { max_priority: 90 } } });
  await expect(page.getByText("The stored spec has changed")).toBeVisible();
  await expect(page.locator("ins")).toHaveText("max_priority = 90");
  await expect(page.getByLabel("Max priority")).toHaveValue("80");
  await page.getByRole("link", { name: "Limits", exact: true }).click();
  await expect(row(page, "default")).toContainText("90");
  await shot(page, "resources");
});

test("a viewer cannot change resources, and sees no credentials", async ({ page }) => {
  await signIn(page, VIEWER, "resources/limits/default/default/edit");
  for (const name of ["Delete", "Review"]) await expect(button(page, name)).toBeDisabled();
  await expect(page.getByRole("link", { name: "Tokens", includeHidden: true })).toHaveCount(0);
});
