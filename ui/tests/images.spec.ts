// Run by e2e/testdata/script/images_fleet.txtar.
import { expect } from "@playwright/test";
import { button, confirm, row, shot, tab, test } from "./fixtures";

test("container images and the jobs that run them", async ({ page }) => {
  await page.goto("images");
  await tab(page, "Containers");
  const used = row(page, "images.berth/default/shop").filter({ has: page.getByRole("link", { name: "shop" }) });
  await expect(used).toContainText(process.env.DIGEST.slice(7, 19));
  await shot(page, "images-containers");
  await button(used, "Delete").click();
  await button(page.getByRole("dialog"), "Delete").click();
  await expect(page.getByRole("alert")).toContainText("is needed by job shop");
  await page.keyboard.press("Escape");
  await confirm(page, row(page, "tools/spare"), "Delete", "permanently deleted");
  await expect(row(page, "tools/spare")).toHaveCount(0);

  await tab(page, "Running");
  await expect(row(page, "web.app")).toContainText(process.env.DIGEST.slice(7, 19));
  await shot(page, "images-running");
});
