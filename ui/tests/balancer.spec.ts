import { expect } from "@playwright/test";
import { berth, button, card, open, row, shot, tab, test } from "./fixtures";

test("a load balancer shows its routes, traffic, replicas and certificates", async ({ page }) => {
  await page.goto("");
  await open(page, "Load balancers");
  await page.getByRole("link", { name: "www", exact: true }).click();
  await expect(row(card(page, "Routes"), "/old")).toContainText("redirect 308");
  await expect(row(card(page, "Routes"), "site")).toContainText("2 of 2 ready");
  await expect(card(page, "site: Requests")).toContainText("Peak");
  await page.getByRole("link", { name: "Access log" }).click();
  await expect(page.getByText('"status":200').first()).toBeVisible();
  await expect(button(page, "Stop")).toHaveCount(0);
  await shot(page, "owned-job");

  await page.goto("resources/load_balancer/default/shop");
  await expect(card(page, "Endpoints").getByRole("link", { name: /^https:.*:8443/ })).toBeVisible();
  await expect(card(page, "Certificates")).toContainText("cluster CA");
  await expect(card(page, "Replicas")).toContainText("ready");
  await expect(row(card(page, "Routes"), "shop")).toContainText("1 on standby");
  await expect(card(page, "shop: Requests")).toContainText("Peak");
  await shot(page, "load-balancer");

  await open(page, "Jobs");
  await expect(row(page, "site")).toBeVisible();
  await expect(row(page, "berth-lb-www")).toHaveCount(0);
  await button(page, "Show jobs of VMs and load balancers").click();
  await expect(row(page, "berth-lb-www")).toBeVisible();
  await shot(page, "owned-jobs");
});

test("a job shows its scaling decisions and usage, and so does a node", async ({ page }) => {
  // A real recommendation needs 30 minutes of measurements.
  await page.route("**/v1/jobs/shop/status*", async (route) => {
    const status = await (await route.fetch()).json();
    const used = { used_cpu_milli: 85, requested_cpu_milli: 500, used_memory_mib: "100", requested_memory_mib: "256" };
    const recommendations = [{ group: "web", period: "10800s", cpu_milli: 110, memory_mib: "128", ...used }];
    await route.fulfill({ json: { ...status, recommendations } });
  });
  await page.goto("jobs/default/shop");
  await expect(card(page, "Autoscaler")).toContainText("0 +1 standby");
  await expect(card(page, "Autoscaler")).toContainText("target 2/s per instance");
  await expect(card(page, "Groups")).toContainText("1 of 1");
  await expect(card(page, "Recommended sizes")).toContainText("110m");
  await page.getByText("Scaling history").click();
  await expect(row(page, /→ 3/).first()).toContainText("requests:");
  await shot(page, "scaling");
  await page.unrouteAll({ behavior: "ignoreErrors" });

  await tab(page, "Usage");
  await expect(card(page, "web: Memory use")).toContainText("Averages over 1 min");
  await shot(page, "job-usage");
  await button(page, "Last 24h").click();
  await expect(card(page, "web: CPU use")).toContainText("Averages over 30 min");

  await page.goto(`nodes/${berth("node", "status", "-t", "{{range .}}{{.id}}{{end}}")}`);
  await expect(card(page, "CPU use")).toContainText("cores");
  await shot(page, "node-usage");
});

test("a rollout shows the canaries' share of the traffic", async ({ page }) => {
  berth("apply", "-detach", "-f", "canary.hcl");
  await page.goto("jobs/default/site");
  const rollout = card(page, "Rollout of version 2");
  await expect(rollout).toContainText("Step 1 of 2: 20% of the requests");
  await expect(rollout).toContainText(/Canaries[\d,]+ requests, 0% errors/);
  await shot(page, "canary");
  await button(rollout, "Promote").click();
  await expect(rollout).not.toContainText("Canary traffic");
});
