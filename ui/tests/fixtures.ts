import { test as base, expect } from "@playwright/test";
import axe from "axe-core";
import { execFileSync } from "node:child_process";

export const berth = (...args) => execFileSync("berth", args, { encoding: "utf8", cwd: process.env.WORK }).trim();

/** runningAlloc returns an allocation of the job. `flags` may select another cluster. */
export const runningAlloc = (job, ...flags) =>
  JSON.parse(berth("alloc", "status", ...flags, "-json", "-filter", `job == "${job}" and status == "running"`))[0];

export const tab = (page, name) =>
  page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name }).click();
export const card = (page, name) => page.getByRole("region", { name });
export const button = (scope, name) => scope.getByRole("button", { name, exact: true });
export const row = (scope, name) => scope.getByRole("row", { name });

/** open follows a link of the menu, after expanding its section. */
export async function open(page, name) {
  const menu = page.getByRole("navigation", { name: "Main" });
  const link = page.getByRole("link", { name, exact: true, includeHidden: true });
  await menu.locator(link).waitFor({ state: "attached" });
  await expect(async () => {
    const section = menu.locator("> div").filter({ has: link }).getByRole("button", { expanded: false });
    if (await section.count()) await section.click({ timeout: 5000 });
    await menu.locator(link).click({ timeout: 5000 });
  }).toPass({ timeout: 60_000 }); // a page that is still loading can expand its own section
}

export async function plan(page, text) {
  await page.getByRole("textbox", { name: "Job spec" }).fill(text);
  await button(page, "Plan").click();
}

/** fill enters values into the fields with the given labels. */
export async function fill(scope, fields) {
  for (const [label, value] of Object.entries(fields)) await scope.getByLabel(label, { exact: true }).fill(value);
}

export async function signIn(page, token, path = "") {
  await page.goto(path);
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await expect(page.getByText("Signed in as")).toBeVisible();
}

/** confirm clicks an action and accepts its dialog, which must mention `consequence`. */
export async function confirm(page, scope, label, consequence) {
  await scope.getByRole("button", { name: label, exact: true }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText(consequence);
  await dialog.getByRole("button", { name: label, exact: true }).click();
  await expect(dialog).toBeHidden();
}

/** accessible fails if axe-core finds a serious or critical violation on the page. */
async function accessible(page) {
  await expect(page.getByText("Loading…")).toHaveCount(0);
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(`${axe.source}; undefined`);
  const { violations } = await page.evaluate(
    "axe.run({ resultTypes: ['violations'] }).then(({ violations }) => ({ violations }))",
  );
  const found = violations
    .filter((v) => ["serious", "critical"].includes(v.impact))
    .flatMap((v) => v.nodes.map((node) => `${v.id}: ${node.html.slice(0, 200)} ${node.failureSummary}`));
  expect.soft(found, page.url()).toEqual([]);
}

/** inspect checks a page's accessibility, and saves a screenshot if SCREENSHOTS names a directory. */
export async function inspect(page, name) {
  await accessible(page);
  const path = `${process.env.SCREENSHOTS}/${name}.png`;
  if (process.env.SCREENSHOTS) await page.screenshot({ path, fullPage: true, animations: "disabled" });
}

/** shot is inspect, but only if SCREENSHOTS is set. */
export const shot = async (page, name) => process.env.SCREENSHOTS && (await inspect(page, name));

/** shotTabs opens each tab and takes a shot of it, but only if SCREENSHOTS is set. */
export async function shotTabs(page, prefix, ...names) {
  for (const name of process.env.SCREENSHOTS ? names : []) {
    await tab(page, name);
    await inspect(page, `${prefix}-${name.toLowerCase()}`);
  }
}

/** Every test fails on a script error, a policy violation, injected markup or a request to another host. */
export const test = base.extend({
  page: async ({ page, baseURL }, use, info) => {
    const faults = [];
    page.on("pageerror", (error) => faults.push(error.message));
    page.on("console", (message) => message.text().includes("Content Security Policy") && faults.push(message.text()));
    page.on("request", (request) => {
      const url = request.url();
      const foreign =
        url.startsWith("http") && !url.startsWith(new URL(baseURL).origin) && !request.isNavigationRequest();
      if (foreign || url.endsWith("/injected")) faults.push(`requested ${url}`);
    });
    await use(page);
    if (info.errors.length > 0 && !page.isClosed())
      console.log("Alerts:", await page.getByRole("alert").allInnerTexts());
    expect(faults).toEqual([]);
  },
});
