import { expect } from "@playwright/test";
import { button, card, confirm, fill, open, row, shot, test } from "./fixtures";

test("networks are drawn, and a connection is traced", async ({ page }) => {
  await page.goto("");
  await open(page, "Networks");
  const drawing = page.getByLabel("Topology");
  for (const text of ["10.20.0.0/24", "tiers.web[1]", "10.20.0.15", "edge"]) await expect(drawing).toContainText(text);
  await expect(drawing.locator("path")).toHaveCount(4);
  for (const [port, verdict] of [
    ["5432/tcp", "allowed"],
    ["22/tcp", "dropped"],
  ]) {
    await fill(page, { From: "tiers.web[0]", To: "tiers.db[0]", Port: port });
    await button(page, "Trace").click();
    await expect(page.getByRole("row").last()).toContainText(verdict);
  }
  await shot(page, "networks");
  await drawing.getByRole("link", { name: "tiers.db[0]" }).click();
  await expect(page).toHaveURL(/\/allocs\//);
});

test("a volume is created, grown, snapshotted, renamed, deleted and restored", async ({ page }) => {
  const submit = async (label, fields) => {
    await button(page, label).click();
    await fill(page.getByRole("dialog"), fields);
    await button(page.getByRole("dialog"), label).click();
    await expect(page.getByRole("dialog")).toBeHidden();
  };
  await page.goto("volumes");
  await expect(card(page, "Storage pools")).toContainText("local");
  await submit("Create", { Name: "data", "Size in MiB": "320" });
  await page.getByRole("link", { name: "data", exact: true }).click();
  await submit("Grow", { "Size in MiB": "512" });
  await expect(page.getByText("of 512 MiB used")).toBeVisible();
  await submit("Take snapshot", { Name: "first" });
  await confirm(page, row(page, "first"), "Revert", "permanently lost");
  await shot(page, "volume");
  await submit("Rename", { "New name": "old" });
  await expect(page).toHaveURL(/\/old\b/);
  await open(page, "Volumes");
  await confirm(page, row(page, "old"), "Delete", "recycle bin");
  await submit("Restore", { Name: "data" });
  await expect(page.getByRole("link", { name: "data", exact: true })).toBeVisible();
  await shot(page, "pools");
});
