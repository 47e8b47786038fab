// Run by e2e/testdata/metal/console.txtar, which has just enrolled an emulated machine.
import { expect } from "@playwright/test";
import { readFileSync } from "node:fs";
import { button, card, confirm, fill, row, shot, shotTabs, tab, test } from "./fixtures";

const boot = { timeout: 30 * 60_000 };

test("follow a machine's inspection, and operate it", async ({ page }) => {
  test.setTimeout(2 * boot.timeout);
  const header = page.locator("main > header");
  await page.goto("machines?q=IPMI://");
  await page.getByRole("link", { name: "m1" }).click();
  await tab(page, "Serial");
  await expect(page.locator(".xterm-rows")).toContainText(/Linux|berth|iPXE/i, boot);
  await shot(page, "machine-serial");
  await tab(page, "Status");
  await expect(header).toContainText("available", boot);
  await expect(card(page, "Last operation")).toBeVisible(boot);
  await expect(row(card(page, "Hardware"), "52:54:00:77:00:01")).toContainText("lab-switch");
  await shot(page, "machine-available");

  await tab(page, "Sensors");
  await expect(row(page, "Inlet")).toContainText("23");
  await shot(page, "machine-sensors");
  await shotTabs(page, "machine", "History");
  await tab(page, "BMC");
  await button(page, "Check BMC").click();
  await expect(row(page, /^login/)).toContainText("ok");
  await shot(page, "machine-bmc");
  const download = page.waitForEvent("download");
  await button(page, "Download report").click();
  expect(JSON.parse(readFileSync(await (await download).path(), "utf8")).protocol).toBe("ipmi");

  await button(page, "Clean").click();
  await expect(page.getByRole("dialog")).toContainText("256 MiB");
  await button(page, "Cancel").click();
  await button(page, "Maintenance").click();
  await fill(page, { Reason: "new fan" });
  await page.keyboard.press("Enter");
  await expect(header.locator(".badge")).toContainText(["maintenance"]);
  await button(page, "Power on").click();
  await button(page, "Power off").click();
  await page.getByLabel("Method").selectOption("off");
  await button(page.getByRole("dialog"), "Power off").click();
  await expect(button(page, "Power on")).toBeVisible();
  await button(page, "End maintenance").click();
  await expect(button(page, "Maintenance")).toBeVisible();
  await confirm(page, page, "Delete", "BMC credentials");
  await expect(page.getByText("No machines. Enroll")).toBeVisible();
});
