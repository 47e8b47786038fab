// Run by e2e/testdata/netns/console_capacity.txtar.
import { expect } from "@playwright/test";
import { readFileSync } from "node:fs";
import { berth, button, card, confirm, fill, inspect, open, plan, row, shot, signIn, test } from "./fixtures";

const { ADMIN, TENANT, VIEWER, WORK } = process.env;
const link = (scope, name) => scope.getByRole("link", { name, exact: true });

test("the capacity follows the work, and a plan and a drain warn of the lost margin", async ({ page }) => {
  await signIn(page, ADMIN);
  await expect(page.getByText(/For 1 of \d hosts, a failure/)).toBeVisible(); // the only server
  await shot(page, "capacity-overview");
  await link(page, "Show the capacity").click();
  const [failures, room] = [card(page, "Failures"), card(page, "Room for more VMs")];
  await expect(link(failures, "host n1: survived")).toBeVisible();
  await expect(failures).toContainText("Rack <img src=/injected>");

  await expect(room).toContainText("size medium");
  await room.getByLabel("Size", { exact: true }).selectOption("Custom");
  await fill(room, { "Memory (MiB)": "128" });
  await button(room, "Count").click();
  await expect(room).toContainText("1 vCPU, 128 MiB");
  const fits = berth("capacity", "n1", "-cpus", "1", "-memory", "128MiB", "-t", "{{.headroom.fits}}");
  await expect(room.locator(".figure").first()).toHaveText(fits);

  berth("job", "run", "-wait", "60s", "-n", "rival", "big.hcl");
  await link(failures, "host n1: not survived").click();
  const details = card(page, "If host n1 fails");
  await expect(row(details, /job (shop|rival)\/big cannot restart/)).toContainText("lost");
  await details.getByText("Why no other node takes it").click();
  await expect(details).toContainText("Needs per instance");
  await inspect(page, "capacity");

  await link(details, "n1").first().click();
  await button(page, "Drain").click();
  await expect(page.getByRole("dialog")).toContainText("enough free capacity (too little free CPU)");
  await shot(page, "capacity-drain");
  await button(page, "Cancel").click();
  await link(page, "If it fails").click();
  await expect(details).toContainText("cannot restart");
  berth("job", "stop", "-yes", "-purge", "-n", "rival", "big");
  await expect(details).toContainText("Nothing is lost.");

  await page.goto("new?namespace=rival");
  await plan(page, readFileSync(`${WORK}/big.hcl`, "utf8"));
  await expect(card(page, "Plan for")).toContainText("lacks the capacity to restart all work");
});

test("a tenant sees only its own failures", async ({ page }) => {
  berth("job", "run", "-wait", "60s", "-n", "rival", "big.hcl");
  await signIn(page, TENANT, "jobs");
  await open(page, "Capacity");
  await expect(card(page, "Failures")).toContainText("shop/big");
  await expect(page.getByRole("status", { name: "Result" })).toContainText("covers only the work of");
  await expect(card(page, "Room for more VMs")).toContainText("size medium");
  await expect(page.getByRole("main")).not.toContainText("rival");
  for (const name of ["Replay", "Power", "Try a change on the past"])
    await expect(page.getByRole("link", { name, includeHidden: true })).toHaveCount(0);
  await shot(page, "capacity-tenant");
  await page.goto("capacity?host=s1");
  await expect(card(page, "If host s1 fails").getByRole("alert")).toContainText('no host "s1"');
  berth("job", "stop", "-yes", "-purge", "-n", "rival", "big");
});

test("a replay compares the history with a change", async ({ page }) => {
  await signIn(page, ADMIN, "replay");
  await button(page, "Add a group of new hosts").click();
  await fill(page, { "Like the node": "n9" });
  await button(page, "Replay").click();
  await expect(page.getByRole("alert")).toContainText('no node "n9"');
  await fill(page, { "Like the node": "n1", "Number of hosts": "2" });
  await button(page, "Add a project change").click();
  await page.getByRole("main").getByLabel("Project", { exact: true }).selectOption("rival");
  await page.getByLabel("Replace its quota").check();
  await fill(page, { "Memory (MiB)": "1" });
  await button(page, "Replay").click();
  const totals = card(page, "Totals");
  await expect(totals.locator("th")).toHaveText(["Figure", "As it was", "Replayed", "With the change"]);
  await expect(row(totals, "Mean wait").locator("td").last()).not.toHaveText("0 s");
  await expect(card(page, "Waiting instances").getByRole("img").locator("polyline")).toHaveCount(3);
  await expect(card(page, "By project")).toContainText("rival");
  await inspect(page, "replay");
});

test("a sleeping host is no failure, and an operator wakes it", async ({ page, browser }) => {
  await signIn(page, ADMIN, "power");
  await expect(page.getByText("No pool powers off")).toBeVisible();
  berth("apply", "-yes", "-f", "spare.hcl");
  const pool = card(page, "Pool spare");
  await expect(row(pool, /^h1 asleep/)).toContainText("200 W", { timeout: 120_000 });
  await expect(pool).toContainText(/Energy saved.*Wh in/);
  await pool.getByText("Latest actions").click();
  await inspect(page, "power");
  await open(page, "Overview");
  await expect(link(card(page, "Fleet"), "h1: asleep")).toBeVisible();
  await open(page, "Topology");
  await expect(page.locator(".place-node", { hasText: "h1" })).toContainText("asleep");
  await open(page, "Nodes");
  await page.getByLabel("Filter by status").selectOption("asleep");
  await expect(page.locator("tbody .badge")).toHaveText(["asleep"]);
  await link(page, "h1").click();
  await expect(page.getByText("powered off until its pool needs it")).toBeVisible();
  await shot(page, "node-asleep");

  const viewer = await browser.newPage();
  await signIn(viewer, VIEWER, page.url());
  await expect(button(viewer, "Wake")).toBeDisabled();
  await viewer.close();
  await button(page, "Wake").click();
  await expect(page.locator("main > header .badge").first()).toHaveText("ready");
  berth("delete", "-yes", "node_pool", "spare");
});

test("a time share is switched, and its hold ended", async ({ page }) => {
  berth("apply", "-n", "shop", "-f", "office.hcl");
  await signIn(page, TENANT, "jobs/shop/day");
  await link(page, "office").click();
  const turn = card(page, "Turn");
  await expect(row(turn, /^night/).locator("td")).toHaveText(["night", "standby", "1", "0", "1", "night/g"]);
  await button(turn, "Switch").click();
  await page.getByLabel("Hold the turn").fill("30");
  await button(page.getByRole("dialog"), "Switch").click();
  await expect(row(turn, /^night/).locator("td")).toHaveText(["night", "active", "1", "1", "0", "night/g"]);
  await expect(turn).toContainText("Held until");
  await inspect(page, "time-share");
  await button(turn, "End the hold").click();
  await expect(turn).not.toContainText("Held until");
  await confirm(page, turn, "Switch", "Side night goes on standby");
  await expect(row(turn, /^day/)).toContainText("active");
});

test("a VM gets a balloon, and its node shows the overcommitted memory", async ({ page }) => {
  berth("vm", "create", "db", "-image", "tiny", "-memory", "96MiB", "-disk", "16MiB", "-no-ssh-key");
  berth("apply", "-yes", "-f", `${process.env.REPO}/examples/operate/vm-memory.hcl`);
  await signIn(page, ADMIN, "vms/default/db");
  const hardware = card(page, "Hardware");
  await expect(hardware).toContainText("Reserved in full, because it has no balloon");
  await button(hardware, "Enable balloon").click();
  await expect(page.getByRole("dialog")).toContainText("restarts");
  await button(page, "Confirm").click();
  await expect(hardware).toContainText(/64 MiB of 96 MiB reserved, .* in use/, { timeout: 120_000 });
  await expect(button(hardware, "Disable balloon")).toBeVisible();
  await shot(page, "vm-overcommitted");
  await link(page, berth("vm", "status", "-t", "{{.host}}", "db")).click();
  await expect(card(page, "Overcommitted memory")).toContainText(/Overcommitted32 MiB.*To spare.*default\/db/);
  await shot(page, "node-overcommitted");
  berth("vm", "stop", "-force", "db");
});

test("a report of 1,000 hosts is grouped and searched, and stays visible after an error", async ({ page }) => {
  const failure = (domain, name, rack, verdict) => {
    const impacts = verdict === "survives" ? [] : [{ verdict, summary: `vm shop/on-${name}`, reason: "no room" }];
    return { domain, name, rack, verdict, impacts, node_id: "", node_pool: "default", more_impacts: 0, preempted: 0 };
  };
  const verdictOf = (i) => (i < 3 ? "fails" : i < 5 ? "unknown" : "survives");
  const failures = [
    ...Array.from({ length: 1000 }, (_, i) => failure("host", `h${i}`, `r${i % 40}`, verdictOf(i))),
    ...Array.from({ length: 40 }, (_, i) => failure("rack", `r${i}`, "", "survives")),
  ];
  const counts = { hosts: { survives: 995, unknown: 2, fails: 3 }, racks: { survives: 40, unknown: 0, fails: 0 } };
  let reply: object = { json: { failures, ...counts, cluster: true, outdated: true, check_time: new Date() } };
  await page.route("**/v1/capacity?*", (route) => route.fulfill(reply));
  await signIn(page, ADMIN, "capacity");
  const result = page.getByRole("status", { name: "Result" });
  await expect(result).toContainText(/3 of 1,000 hosts.*unknown for 2.*any one rack.*has changed/);
  await expect(page.locator("tbody tr", { hasText: "and 987 more" })).toContainText("restarts elsewhere");
  await shot(page, "capacity-large");
  await page.getByRole("searchbox", { name: "Host, rack" }).fill("H999");
  await expect(page.locator(".racks a")).toHaveText(["✓ h999"]);
  reply = {
    status: 500,
    json: { error: { kind: "internal", reason: "the check could not run", causes: [], field: "" } },
  };
  await expect(page.getByRole("alert")).toContainText("the check could not run");
  await expect(result).toContainText("may be out of date");
});
