import { expect } from "@playwright/test";
import { appendFileSync } from "node:fs";
import { berth, button, card, confirm, open, row, shot, test } from "./fixtures";

const link = (scope, name) => scope.getByRole("link", { name, exact: true });

test("an incident shows its timeline and evidence, and its node the condition and the hold", async ({ page }) => {
  await page.goto("");
  await open(page, "Incidents");
  await expect(row(card(page, "Kernel crashes"), "n1, n2")).toContainText("soft lockup");

  appendFileSync(`${process.env.WORK}/root1/dev/kmsg`, "2,7,1,-;kernel BUG at <img src=/injected>\n");
  await expect(row(page, "kernel-oops")).toContainText("quarantined");
  await page.getByLabel("Filter by state").selectOption("resolved");
  await expect(page.getByText("No incidents match.")).toBeVisible();
  await page.getByLabel("Filter by state").selectOption("active");
  await shot(page, "incidents");

  await open(page, "Nodes");
  await expect(row(page, "kernel-oops")).toContainText("incident 1");
  await link(page, "n1").click();
  await expect(page.getByText("Held by incident 1")).toContainText("needs an operator");
  await expect(row(card(page, "Conditions"), "kernel-oops")).toContainText("Stops placement");
  await expect(row(card(page, "Conditions"), "absent").first()).toContainText("the check cannot run");
  await expect(card(page, "Kernel crashes")).toContainText("RIP: 0010:spin");
  await shot(page, "node-conditions");
  await confirm(page, card(page, "Conditions"), "Clear", "without a reboot");
  await expect(card(page, "Conditions")).not.toContainText("kernel-oops");

  await link(card(page, "Incidents"), "#1").click();
  await expect(row(card(page, "Timeline"), "quarantined")).toContainText("needs an operator");
  await expect(card(page, "Evidence")).toContainText("kernel BUG at <img src=/injected>");
  await shot(page, "incident");
  await button(page, "Close incident").click();
  await page.getByLabel("Note").fill("replaced the DIMM");
  await button(page.getByRole("dialog"), "Close incident").click();
  await expect(row(card(page, "Timeline"), "closed")).toContainText("replaced the DIMM");
  await expect.poll(() => berth("node", "status", "-t", "{{.eligibility}}", "n1")).toBe("eligible");
});

test("a node shows its uplinks and the members of their bonds", async ({ page }) => {
  // A real bond needs a guest.
  let attributes = {};
  await page.route("**/v1/nodes/*/usage*", async (route) => {
    const usage = await (await route.fetch()).json();
    await route.fulfill({ json: { ...usage, node: { ...usage.node, attributes } } });
  });
  await page.goto("nodes");
  await link(page, "n2").click();
  await expect(page.getByRole("heading", { name: "n2", level: 1 })).toBeVisible();
  const uplinks = card(page, "Uplinks");
  await expect(uplinks).toHaveCount(0);

  attributes = {
    "uplink.state.eth0": "up",
    "uplink.use.eth0": "host",
    "uplink.state.bond0.100": "degraded",
    "uplink.use.bond0.100": "physical network public",
    "uplink.members.bond0.100": "eth1:down eth2:up",
  };
  await page.reload();
  await expect(uplinks.locator("td")).toHaveText([
    ...["bond0.100", "degraded", "physical network public", /^eth1 down\s*eth2 up$/],
    ...["eth0", "up", "host", ""],
  ]);
  await expect(uplinks.locator(".badge.warn")).toHaveText("degraded");
  await expect(uplinks.locator(".badge.bad")).toHaveText("down");
  await shot(page, "node-uplinks");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("a maintenance is resumed, stops at a failure, and continues after a skip", async ({ page }) => {
  berth("apply", "-detach", "-f", "maintenance.hcl");
  await page.goto("");
  await open(page, "Maintenance");
  await link(page, "patch").click();
  const progress = card(page, /^Progress/);
  await expect(progress).toContainText("0 of 2 nodes done");
  await button(progress, "Resume").click();

  const failed = row(card(page, "In progress"), "n2");
  await expect(failed).toContainText("failed");
  await expect(row(card(page, "Finished"), "n1")).toContainText("done");
  await shot(page, "maintenance");
  const job = failed.getByRole("link", { name: /update/ });
  const first = await job.textContent();
  await button(progress, "Retry").click();
  await expect(job).not.toHaveText(first);
  await expect(failed).toContainText("failed");

  await confirm(page, failed, "Skip", "continues without n2");
  await expect(progress).toContainText("1 of 2 nodes done, 1 skipped");
  await expect(progress).toContainText("complete");
});

test("a rebalancing policy explains its moves, and can be paused", async ({ page }) => {
  for (const node of ["n1", "n2"]) berth("node", "eligibility", "-enable", node);
  for (const node of ["n1", "n2"]) berth("job", "run", "-wait", "60s", `on-${node}.hcl`);
  berth("apply", "-detach", "-f", "rebalance.hcl");
  await page.goto("");
  await open(page, "Rebalancing");
  await link(page, "pack").click();
  await expect(row(card(page, "Moves"), "on-n")).toContainText(/done.*restart/);
  await expect(card(page, "Policy")).toContainText("1 of 100 moves within 24 h");
  await shot(page, "rebalancing");
  await button(card(page, "Policy"), "Pause").click();
  await expect(button(card(page, "Policy"), "Resume")).toBeVisible();
});

test("a button checks the cluster, and shows the report", async ({ page }) => {
  await page.goto("nodes");
  await button(page, "Check cluster").click();
  const report = card(page, "Report");
  await expect(row(report, "pool local, synced write")).toContainText(/ms.*ms/, { timeout: 120_000 });
  await expect(report).toContainText("Ended", { timeout: 120_000 });
  await expect(row(report, "network to the others")).toContainText("b/s");
  await shot(page, "cluster-check");

  await open(page, "Nodes");
  await link(page, "n2").click();
  await button(page, "Check host").click();
  await expect(report).toContainText("Ended", { timeout: 120_000 });
  await expect(report.locator("th")).toHaveText(["Check", "n2"]);
});
