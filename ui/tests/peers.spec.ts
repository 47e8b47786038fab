import { expect } from "@playwright/test";
import { berth, card, open, row, shot, test } from "./fixtures";

test("a peer shows its health, capacity and services, and the end of the peering", async ({ page }) => {
  await page.goto("");
  await open(page, "Peers");
  const peer = card(page, /^us$/);
  await expect(peer).toContainText("connected");
  await expect(peer).toContainText("1 of 1 ready");
  await expect(peer.getByRole("meter", { name: /^CPU: 0 of/ })).toBeVisible();
  await expect(row(card(page, "Imported services"), "web.default.us.berth")).toContainText("no gateway");
  await shot(page, "peers");

  berth("peer", "delete", "-context", "us", "-yes", "eu");
  await expect(peer).toContainText("the peer has ended the peering");
  await expect(page.getByText("No peer exports a service")).toBeVisible();
});
