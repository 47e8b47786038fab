// Restores and refusals on a VM's page. The replies are scripted, because a real restore cannot be held in a phase.
// Run by e2e/testdata/netns/console_errors.txtar.
import { expect } from "@playwright/test";
import { button, card, confirm, fill, test } from "./fixtures";

const time = "2027-01-01T00:00:00Z";
const restore = (phase, at = time) => ({ phase, backup_id: "b1", volumes: ["db.root"], time: at, summary: phase });
const refusal = (problem) => ({
  status: 409,
  json: { error: { kind: "conflict", causes: [], settings: [], ...problem } },
});

/** serve answers the reads of VM db from the returned object, which a test may change. */
async function serve(page) {
  const vm = {
    ...{ namespace: "default", name: "db", job: "db", kind: "vm", state: "running", alloc_id: "a1", task: "vm" },
    ...{ cpus: 1, memory_mib: "128", addresses: [], disks: [], restore: undefined as object | undefined },
    networks: [{ name: "lan", addresses: [], security_groups: [] }],
  };
  const replies = {
    "/v1/vms/db": vm,
    "/v1/vms": { vms: [vm, { ...vm, name: "kept", job: "kept", protected: true }] },
    "/v1/allocs/a1": { id: "a1", namespace: "default", node_id: "n1", tasks: [] },
    "/v1/nodes": { nodes: [{ id: "n1" }] },
    "/v1/backups": { backups: [{ id: "b1", time, disks: [], omitted_disks: [] }] },
    "/v1/resources/vm/db": { spec: {} },
    "/v1/resources/network": { resources: [{ name: "lan", spec: {} }] },
    "/v1/resources/router": { resources: [] },
  };
  await page.route(
    (url) => url.pathname in replies,
    (route) =>
      route.request().method() === "GET"
        ? route.fulfill({ json: replies[new URL(route.request().url()).pathname] })
        : route.fallback(),
  );
  return vm;
}

test("a cancelled restore does not reopen its dialog", async ({ page }) => {
  const vm = await serve(page);
  const started = new Promise((resolve) => void page.route("**/v1/allocs/a1/restore", resolve));
  await page.goto("vms/default/db/backups");
  await button(page, "Restore").click();
  await button(page.getByRole("dialog"), "Restore").click();
  const stream = await started;
  await button(page.getByRole("dialog"), "Close").click();
  vm.restore = restore("failed");
  await stream.fulfill(refusal({ field: "id", reason: "a user cancelled it" }));
  await expect(page.getByRole("status").filter({ hasText: "failed (ended" })).toBeVisible();
  await expect(button(page, "Restore")).toBeEnabled();
  await expect(page.getByRole("dialog")).toHaveCount(0);
});

test("a restore disables copies, and a late cancellation stays visible", async ({ page }) => {
  const vm = Object.assign(await serve(page), { state: "restoring", restore: restore("verifying") });
  await page.route("**/cancel-restore", (route) => {
    vm.restore = restore("writing");
    const settings = [{ text: "-force", field: "force", flag: "force" }];
    return route.fulfill(refusal({ field: "force", reason: "too late", remedy: "cancel it with -force", settings }));
  });
  await page.goto("vms/default/db/backups");
  for (const label of ["Back up", "Clone", "Save as template", "Export", "Migrate"])
    await expect(button(page, label)).toHaveAttribute("title", "The VM is being restored");
  await confirm(page, page, "Cancel restore", "No disk has changed yet");
  await expect(page.getByRole("alert")).toContainText("cancel it with “Abandon restore”");
  await expect(button(page, "Abandon restore")).toBeVisible();
  Object.assign(vm, { state: "running", restore: undefined });
  await expect(page.getByText(/came too late.*has overwritten db\.root/)).toBeVisible();
});

test("actions that would be refused are disabled or skipped", async ({ page }) => {
  await serve(page);
  await page.goto("vms/default/db");
  await expect(button(page, "Migrate")).toHaveAttribute("title", "No other host is ready");
  await expect(button(page, "Disconnect")).toHaveAttribute("title", /stays on its default network/);
  await expect(button(page, "Add public address")).toHaveAttribute("title", "Network lan has no gateway");
  const deleted = [];
  await page.route("**/v1/resources/vm/*", (route) => {
    deleted.push(new URL(route.request().url()).pathname);
    return route.fulfill({ json: {} });
  });
  await page.goto("vms");
  await page.getByLabel("Select kept").check();
  await expect(button(page, "Delete")).toHaveAttribute("title", "kept: The VM is protected.");
  await page.getByLabel("Select db").check();
  await confirm(page, page, "Delete", "Skips kept: The VM is protected.");
  expect(deleted).toEqual(["/v1/resources/vm/db"]);
});

test("a new VM is offered a public address only behind a gateway", async ({ page }) => {
  const resources = {
    network: [
      { name: "lan", spec: {} },
      { name: "front", spec: { gateway: "public" } },
      { name: "routed", spec: {} },
    ],
    router: [{ name: "edge", spec: { networks: ["routed"], gateway: "public" } }],
  };
  for (const [kind, list] of Object.entries(resources))
    await page.route(`**/v1/resources/${kind}?*`, (route) => route.fulfill({ json: { resources: list } }));
  await page.goto("vms/new?namespace=default");
  const networks = card(page, "Networks");
  const [offer, network] = [
    page.getByLabel("Give the VM a public address"),
    page.getByLabel("Network", { exact: true }),
  ];
  await expect(offer).toBeDisabled();
  await expect(networks).toContainText("The VM is on no tenant network");
  await button(page, "Add a connection").click();
  for (const name of ["front", "routed"]) {
    await network.selectOption(name);
    await offer.check();
    await expect(networks).toContainText("admits no connections");
    await network.selectOption("lan");
    await expect(networks).toContainText("Network lan has no gateway");
    await expect(offer).toBeDisabled();
    await expect(offer).not.toBeChecked();
  }
});

test("an error names the control of a nested field, and links to its object", async ({ page }) => {
  await serve(page);
  const problem = {
    ...{ field: "disks[data].size", reason: "no space", remedy: "wait; see berth volume status db.data" },
    namespaced_commands: ["berth volume status"],
    settings: [{ text: "db.data", field: "volume", value: "db.data", flag: "", hcl: "" }],
  };
  await page.route("**/v1/vms/db/edit", (route) => route.fulfill(refusal(problem)));
  await page.goto("vms/default/db");
  await button(page, "Add disk").click();
  await fill(page, { "Disk name": "data", "Disk size (GiB)": "1" });
  await button(page.getByRole("dialog"), "Add disk").click();
  await expect(page.getByRole("alert")).toHaveText("Disk size (GiB): no spacewait; see the page of volume db.data");
  await expect(page.getByRole("alert").getByRole("link")).toHaveAttribute("href", "/ui/volumes/default/db.data");
});

test("a next step or a status names the console's page for its command", async ({ page }) => {
  const problem = (name, next_step) => ({
    id: name,
    severity: "warning",
    kind: "vm",
    namespace: "shop",
    name,
    summary: name,
    next_step,
  });
  const problems = [
    problem("a", "berth vm status -n shop a"),
    problem("b", "berth job start -n shop b"),
    problem("c", "berth server list"),
  ];
  await page.route("**/v1/problems*", (route) => route.fulfill({ json: { problems } }));
  await page.goto("problems");
  await expect(page.getByRole("link", { name: "Open VM a" })).toHaveAttribute("href", "/ui/vms/shop/a");
  await expect(card(page, "Problems").locator("code")).toHaveText(["berth server list"]);
  await expect(page.getByRole("cell", { name: "use “Start” on the page of job b" }).getByRole("link")).toHaveAttribute(
    "href",
    "/ui/jobs/shop/b",
  );
  Object.assign(await serve(page), { reason: "the data of disk root is missing; see berth volume status db.root" });
  for (const path of ["vms", "vms/default/db"]) {
    await page.goto(path);
    await expect(page.getByRole("link", { name: "the page of volume db.root" })).toHaveAttribute(
      "href",
      "/ui/volumes/default/db.root",
    );
  }
});
