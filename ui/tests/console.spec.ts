import { expect } from "@playwright/test";
import {
  berth,
  button,
  card,
  confirm,
  fill,
  open,
  plan,
  row,
  runningAlloc,
  shot,
  shotTabs,
  signIn,
  tab,
  test,
} from "./fixtures";

const { ADMIN, TENANT, VIEWER, POOL = "local" } = process.env;
const markup = "<img src=/injected>";

const spec = (version) => `job "web" {
  meta = { note = "${markup}" }
  update {
    canary           = 1
    min_healthy_time = "0s"
  }
  group "web" {
    task "server" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo '${version} ${markup}' | tee '${markup.replace("/", "")}.html' page.html; while sleep 1; do echo tick $((n += 1)); done"]
      }
    }
  }
}`;

/** expectScreen waits for the firmware's text on a VM's screen. */
async function expectScreen(page) {
  const litPixels = () =>
    page.locator(".screen canvas").evaluate((canvas: HTMLCanvasElement) => {
      if (canvas.width < 640) return 0;
      const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
      return data.filter((value, i) => i % 4 === 0 && value > 0).length;
    });
  await expect.poll(litPixels).toBeGreaterThan(500);
}

test("a wrong token is refused with the reason", async ({ page }) => {
  const response = await page.goto("");
  expect(response.headers()["content-security-policy"]).toContain("default-src 'none'; script-src 'self';");
  await page.getByLabel("Token").fill("wrong");
  await button(page, "Sign in with a token").click();
  await expect(page.getByRole("alert")).toContainText("malformed token");
  await shot(page, "login");
});

test("submit a job, read its logs and files, and use a terminal", async ({ page }) => {
  await signIn(page, ADMIN, "new");
  await page.getByRole("textbox", { name: "Job spec" }).fill(spec("v1").replace("driver", "drivr"));
  await expect(page.locator(".cm-lintRange-error").filter({ hasText: "drivr" })).toBeVisible();
  await shot(page, "editor-error");
  await plan(page, spec("v1"));
  await button(card(page, "Plan for new job default/web"), "Run").click();
  await expect(card(page, "Rollout of version 1")).toContainText("1 of 1 healthy");
  await expect(card(page, "Metadata")).toContainText(markup);

  await page.getByRole("link", { name: "web.web[0]" }).click();
  await expect(card(page, "Task server")).toContainText("started");
  await expect(card(page, "History")).toContainText("placed");
  await shot(page, "alloc");
  await tab(page, "Logs");
  await expect(page.getByRole("log")).toContainText(`v1 ${markup}`);
  const ticks = (await page.getByRole("log").textContent()).split("tick").length;
  await expect(page.getByRole("log")).toContainText(`tick ${ticks}\n`);
  await shot(page, "logs");

  await tab(page, "Files");
  await page.getByRole("link", { name: "tasks/" }).click();
  await page.getByRole("link", { name: "server/" }).click();
  await expect(page.getByRole("link", { name: "<img src=injected>.html" })).toBeVisible();
  await shot(page, "files");
  await page.getByRole("link", { name: "page.html" }).click();
  await expect(page.locator("pre")).toContainText(markup);

  await tab(page, "Usage");
  await expect(page.getByRole("img", { name: /^Memory: [1-9].*iB/ })).toBeVisible();
  await expect(page.getByRole("img", { name: /^CPU: .* cores/ })).toBeVisible();
  await shot(page, "usage");

  await tab(page, "Terminal");
  await expect(page.locator(".xterm-rows")).toContainText(/[$#]/);
  await page.keyboard.type("echo $((6 * 7))answer\n");
  await expect(page.locator(".xterm-rows")).toContainText("42answer");
  await shot(page, "terminal");
  await page.keyboard.type("exit 3\n");
  await expect(page.locator(".xterm-rows")).toContainText("exited with code 3");
});

test("promote a canary, then revert, scale, stop and start", async ({ page }) => {
  await signIn(page, ADMIN, "jobs/default/web/spec");
  await plan(page, spec("v2"));
  await expect(page.locator("ins")).toContainText("v2");
  await shot(page, "plan");
  await confirm(page, page, "Run", "replaces 1 instance");
  const rollout = card(page, "Rollout of version 2");
  await expect(rollout).toContainText("1 of 1 healthy");
  await expect(card(page, "Allocations")).toContainText("canary");
  await shot(page, "job");
  await button(rollout, "Promote").click();
  await expect(rollout).toContainText("successful");

  await button(page, "Scale").click();
  await page.getByLabel("Instances").fill("2");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("link", { name: "web.web[1]" })).toBeVisible();
  await tab(page, "Spec");
  await button(page, "Plan").click();
  await expect(card(page, "Scaling")).toContainText("scaled to 2 instances");
  await expect(card(page, "Plan for job")).toContainText("The spec is unchanged.");
  await confirm(page, page, "Stop", "non-persistent files are lost");
  await page.goto("jobs?status=stopped");
  await page.getByRole("link", { name: "web", exact: true }).click();
  await button(page, "Start").click();
  await expect(button(page, "Stop")).toBeVisible();
  await tab(page, "Versions");
  await expect(card(page, "Version 2").locator("del")).toContainText("v1");
  await shot(page, "versions");
  await button(card(page, "Version 1"), "Revert").click();
  const dialog = page.getByRole("dialog");
  await button(dialog, "Revert").click();
  await expect(dialog).toContainText("This stops 1 instance of group web.");
  await button(dialog, "Confirm").click();
  await expect(dialog).toHaveCount(0);
  expect(berth("job", "inspect", "web")).toContain("v1 ");
});

test("a VM has a screen, a serial console, power and snapshots", async ({ page }) => {
  await signIn(page, ADMIN, `allocs/${runningAlloc("vm").id}/serial`);
  await expect(page.locator(".xterm-rows")).toContainText("hello from the VM");
  await shot(page, "serial");
  await tab(page, "Screen");
  await expectScreen(page);
  await shot(page, "screen");

  await tab(page, "Snapshots");
  await button(page, "Take snapshot").click();
  await page.getByLabel("Name").fill("before");
  await page.getByLabel("Description").fill(markup);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("row", { name: "before" })).toContainText(markup);
  await shot(page, "snapshots");
  await confirm(page, page.getByRole("row", { name: "before" }), "Delete", "is lost");
  await expect(page.getByText("The VM has no snapshots.")).toBeVisible();
  await button(page, "Pause").click();
  await button(page, "Resume").click();
  await expect(button(page, "Pause")).toBeVisible();
});

test("forms and lists", async ({ page }) => {
  await signIn(page, ADMIN, "new/container");
  await page.getByLabel("Name", { exact: true }).fill("shop");
  await page.getByLabel("Image").fill('a"${b}');
  await expect(page.locator("pre")).toContainText('image = "a\\"$${b}"');
  await page.getByLabel("Image").fill("nginx:1.27");
  await page.getByLabel("Container port").fill("80");
  await shot(page, "form");
  await button(page, "Review").click();
  await button(page, "Plan").click();
  await expect(card(page, "Plan for new job default/shop")).toBeVisible();
  await tab(page, "VM");
  await expect(page.getByRole("heading", { name: "Create a VM" })).toBeVisible();

  await open(page, "Variables");
  await button(page, "Create").click();
  await page.getByLabel("Name", { exact: true }).fill("app db");
  await page.getByLabel("Key").fill("password");
  await page.getByLabel("Value").fill(markup);
  await button(page.getByRole("dialog"), "Create").click();
  await expect(page.getByRole("alert")).toContainText(/^Name: /);
  await shot(page, "dialog");
  await page.getByLabel("Name", { exact: true }).fill("app/db");
  await button(page.getByRole("dialog"), "Create").click();
  await expect(page.getByRole("row", { name: "app/db" })).toContainText("password");
  expect(berth("var", "get", "app/db")).toContain(markup);
  await shot(page, "variables");
  await confirm(page, page, "Delete", "values of password are permanently deleted");
  await expect(page.getByText("No variables. Variables are")).toBeVisible();
  await page.getByLabel("Search variables").fill("absent");
  await expect(page.getByText("No variables match.", { exact: true })).toBeVisible();

  const pages = {
    Nodes: "n1",
    Allocations: "vm.vm[0]",
    Quotas: "default",
    Images: "tiny",
    Volumes: "data",
    "Recycle bin": "is empty",
  };
  for (const [name, text] of Object.entries({ ...pages, Machines: "No machines. Enroll", Jobs: "web" })) {
    await open(page, name);
    await expect(page.getByRole("heading", { name, level: 1 })).toBeVisible();
    await expect(page.getByRole("main")).toContainText(text);
    await expect(page.getByRole("alert")).toHaveCount(0);
    await shot(page, name.toLowerCase());
  }
  await page.getByLabel("Search jobs").fill("we");
  await expect(page.getByRole("row")).toHaveCount(2);
  await page.goto("jobs/default/absent");
  await expect(page.getByRole("alert")).toContainText("absent");
});

// TestVMJourneyOnCeph also runs this test, with another POOL.
test("a tenant creates, snapshots, clones and stops a VM", async ({ page }) => {
  const [header, dialog] = [page.locator("main > header"), page.getByRole("dialog")];
  await signIn(page, TENANT, "volumes");
  await button(page, "Create").click();
  await expect(dialog.getByLabel("Namespace")).toHaveValue("red");
  await page.keyboard.press("Escape");

  await open(page, "VMs");
  await page.getByRole("link", { name: "Create VM" }).click();
  await expect(page.getByLabel("Namespace")).toHaveValue("red");
  await page.getByLabel("Image", { exact: true }).selectOption("tiny");
  await page.getByLabel("Size", { exact: true }).selectOption("tiny");
  await page.getByLabel("Root disk pool").selectOption(POOL);
  await button(page, "Add a data disk").click();
  await fill(page, { Name: "db", "Root disk size (GiB)": "0.0625", "Disk name": "data", "Disk size (GiB)": "0.03125" });
  await shot(page, "vm-form");
  await button(page, "Create").click();
  await expect(header).toContainText("dbrunning");
  await expect(row(card(page, "Disks"), "db.data")).toContainText("32 MiB");
  await shot(page, "vm");
  await tab(page, "Screen");
  await expectScreen(page);
  await shot(page, "vm-screen");
  await shotTabs(page, "vm", "Serial", "Usage", "Events", "History");

  await tab(page, "Snapshots");
  await button(page, "Take snapshot").click();
  await fill(dialog, { Name: "before" });
  await page.keyboard.press("Enter");
  await expect(row(page, "before")).toContainText("volume db.data");
  await shot(page, "vm-snapshots");

  await button(header, "Clone").click();
  await fill(dialog, { "Name of the clone": "copy" });
  await page.keyboard.press("Enter");
  await expect(header).toContainText("copyrunning");
  await expect(row(card(page, "Disks"), "copy.data")).toContainText("32 MiB");
  await expect(row(card(page, "Disks"), "copy.data")).toContainText(POOL);

  await open(page, "VMs");
  await expect(row(page, "Select db")).toContainText("alice");
  await page.getByLabel("Select all").check();
  await button(page, "Stop").click();
  await dialog.getByLabel("Cut the power").check(); // the guest ignores the power button
  await button(dialog, "Stop").click();
  for (const name of ["db", "copy"]) await expect(row(page, `Select ${name}`)).toContainText("stopped");
  await shot(page, "vms");
  await page.getByRole("link", { name: "db", exact: true }).click();
  await expect(button(header, "Start")).toBeEnabled();
  await page.locator(".facts a[href*='/allocs/']").click();
  await expect(header).toContainText("db.vm[0]stopped");
  await expect(card(page, "Grant")).toContainText("No CPU, memory or devices");

  await open(page, "VMs");
  await expect(row(page, "Select db")).toBeVisible();
  await page.getByLabel("Select all").check();
  await confirm(page, page, "Delete", "red/copy, red/db");
  await expect(page.getByText("No VMs.")).toBeVisible();
});

test("enroll and delete a machine", async ({ page }) => {
  await signIn(page, ADMIN, "machines");
  await button(page, "Enroll").click();
  const fields = { Name: "m1", "BMC address": "ipmi://127.0.0.1:1", "BMC user": "admin", "BMC password": "secret" };
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(value);
  await page.getByLabel("MAC address").fill("52:54:00:00:00:01");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("heading", { name: "m1" })).toBeVisible();
  await shot(page, "machine");
  await confirm(page, page, "Delete", "BMC credentials");
  await expect(page.getByText("No machines. Enroll")).toBeVisible();
});

test("a viewer is refused", async ({ page }) => {
  await signIn(page, VIEWER, "jobs/default/web");
  for (const name of ["Stop", "Purge", "Scale"]) await expect(button(page, name)).toBeDisabled();
  await page.goto(`allocs/${runningAlloc("web").id}/terminal`);
  await expect(page.getByText("requires the exec capability")).toBeVisible();
  await expect(page.locator("nav a", { hasText: "Variables" })).toHaveCount(0);
  await page.goto("variables");
  await expect(page.getByRole("alert")).toContainText('needs capability "secret-read"');
  berth("token", "revoke", "viewer");
  await expect(page.getByRole("alert")).toContainText("was revoked");
  await expect(page.getByLabel("Token")).toBeVisible();
});

test("an OIDC login returns to the requested page, and signing out revokes it", async ({ page }) => {
  await page.goto("jobs?type=service");
  await button(page, "Sign in with OIDC").click();
  await expect(page.getByRole("link", { name: "web" })).toBeVisible();
  expect(page.url()).toMatch(/\/ui\/jobs\?type=service$/);
  await button(page, "Sign out").click();
  await expect(page.getByLabel("Token")).toBeVisible();
  expect(berth("token", "list")).toMatch(/\(login from .*\) +revoked/);
});

test("a drain shows its progress after the leader has changed", async ({ page }) => {
  await signIn(page, ADMIN);
  await expect(card(page, "Servers").getByText("healthy")).toHaveCount(3);
  await card(page, "Fleet").getByRole("link", { name: "n1" }).click();
  const leader = () => berth("operator", "raft", "list", "-t", "{{range .peers}}{{if .leader}}{{.name}}{{end}}{{end}}");
  const before = leader();
  berth("operator", "raft", "transfer");
  await expect.poll(leader).not.toBe(before);
  await confirm(page, page, "Drain", "vm.vm[0]");
  await expect(card(page, "Drain")).toContainText(/\d allocations? left/);
  await shot(page, "drain");
  berth("job", "stop", "-yes", "-purge", "vm");
  berth("job", "stop", "-yes", "web");
  await expect(card(page, "Drain")).toContainText("Drain complete");
});

test.describe("development cluster", () => {
  test.use({ baseURL: `http://${process.env.gpu1_http}/ui/` });

  test("the node page highlights an exact grant, and a waiting job is explained", async ({ page }) => {
    await page.goto("");
    await expect(card(page, "GPUs")).toContainText("4.75 of 8");
    await expect(card(page, "Waiting")).toContainText("training");
    await shot(page, "overview");
    await card(page, "Fleet").getByRole("link", { name: "gpu1" }).click();
    await expect(page.locator("[data-device^=gpu]")).toHaveCount(8);
    await shot(page, "node");

    const alloc = runningAlloc("inference", "-addr", process.env.gpu1_grpc);
    await button(page, `inference.model[${alloc.index}]`).press("Enter");
    await page.reload(); // the selection is part of the URL
    await expect(page.locator(".links path.selected")).toHaveCount(1);
    const titles = await page.locator(".grant.selected").evaluateAll((all) => all.map((e) => e.title.split(":")[0]));
    const { cells, devices } = alloc.assignment.tasks[0];
    const cpus = cells[0].cpus.split(",").flatMap((range) => {
      const [first, last = first] = range.split("-").map(Number);
      return Array.from({ length: last - first + 1 }, (_, i) => `CPU ${first + i}`);
    });
    expect(titles.sort()).toEqual([...cpus, ...devices.map((d) => d.id), "Memory 64 GiB", "1 GiB pages 16"].sort());
    await button(page, "Use dark theme").click();
    await expect(page.locator("body")).toHaveCSS("background-color", "rgb(14, 18, 24)");
    await shot(page, "node-dark");
    await button(page, "Use light theme").click();

    await open(page, "Topology");
    await expect(page.locator(".place-node", { hasText: "gpu1" })).toContainText("GPUs free");
    await shot(page, "topology");

    await open(page, "Queue");
    await expect(card(page, "Waiting jobs")).toContainText("training");
    await shot(page, "queue");
    await page.getByRole("link", { name: "training" }).click();
    await expect(card(page, "cannot be placed").getByRole("link", { name: "gpu1" })).toBeVisible();
    await shot(page, "explanation");
  });
});
