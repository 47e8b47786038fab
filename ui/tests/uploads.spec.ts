// Uploads, and a container with a load balancer. Run by e2e/testdata/netns/console_uploads.txtar.
import { expect } from "@playwright/test";
import { button, card, fill, inspect, row, test } from "./fixtures";

const { WORK } = process.env;

async function upload(page, file, name) {
  const dialog = page.getByRole("dialog");
  await page.goto("images/containers");
  await button(page, "Upload").click();
  await dialog.getByLabel("File (").setInputFiles(`${WORK}/${file}`);
  await fill(dialog, { Name: name });
  await inspect(page, "container-upload");
  await button(dialog, "Upload").click();
}

const digestOf = async (page, name) => (await (await page.request.get(`/v1/container-images/${name}`)).json()).digest;

test("upload container images", async ({ page }) => {
  for (const [file, error] of [
    ["site/pack.hcl", "not a tar archive"],
    ["truncated.tar", "truncated"],
    ["digest.tar", "malformed digest"],
  ]) {
    await upload(page, file, "broken");
    await expect(page.getByRole("alert")).toContainText(error);
  }
  await upload(page, "web.tar.gz", "web:1");
  await expect(row(page, "images.berth/default/web")).toContainText("linux/");
  expect(await digestOf(page, "web:1")).toBe(await digestOf(page, "imported:1"));
  await upload(page, "docker.tar", "team/saved");
  await expect(row(page, "images.berth/default/team/saved")).toContainText("latest");
  await expect(row(page, "broken")).toHaveCount(0);
  await inspect(page, "container-images");
});

test("the container form publishes a port", async ({ page }) => {
  await page.goto("new/container");
  await fill(page, { Name: "web", Image: "images.berth/default/team/saved:latest", "Container port": "8080" });
  await page.getByLabel("Publish through a load balancer").selectOption("http");
  await fill(page, { "Public port": "8088" });
  await inspect(page, "container-form");
  await button(page, "Review").click();
  await button(page, "Plan").click();
  await expect(card(page, "New load balancer web")).toContainText("HTTP on port 8088");
  await inspect(page, "container-plan");
  await button(page, "Run").click();
  await expect(row(card(page, "Routes"), "web")).toContainText("1 of 1 ready");
  const url = await card(page, "Endpoints")
    .getByRole("link", { name: /^http:/ })
    .first()
    .getAttribute("href");
  await expect(async () => expect(await (await fetch(`${url}/absent`)).text()).toContain("404 Not Found")).toPass({
    timeout: 60_000,
  });
});

test("install a pack from a directory, with a file", async ({ page }) => {
  await page.goto("packs/upload");
  await page.getByLabel("Directory of the pack").setInputFiles(`${WORK}/site`);
  await fill(page, { Name: "site" });
  await page.locator('[name="files.content"]').setInputFiles(`${WORK}/content.txt`);
  await inspect(page, "pack-upload");
  await page.route("**/change", (route) => route.continue()); // exposes the body of a cloned request
  const request = page.waitForRequest("**/change");
  await button(page, "Install").click();
  const { files, values } = (await request).postDataJSON();
  expect(files.map((file) => file.name).sort()).toEqual(["files/note.txt", "pack.hcl", "site.hcl"]);
  await expect(page.locator("main > header")).toContainText("deployed");
  expect(await digestOf(page, "packs/site/upload:content")).toBe(values.content.split("@")[1]);
});

test("run a Compose project", async ({ page }) => {
  await page.goto("new/compose");
  const convert = async (...files) => {
    await page.getByLabel("Files").setInputFiles(files.map((file) => `${WORK}/blog/${file}`));
    await button(page, "Convert").click();
  };
  await fill(page, { Name: "blog" });
  await convert("Dockerfile");
  await expect(page.getByRole("alert")).toContainText("docker save");
  await inspect(page, "compose-form");
  await convert("compose.yaml");
  await expect(page.locator(".notice.warn")).toContainText("app.env does not exist");
  await inspect(page, "compose-notes");
  await button(page, "Discard draft").click();
  await fill(page, { Name: "blog" });
  await convert(".env", "app.env", "compose.yaml", "Dockerfile");
  await button(page, "Plan").click();
  await button(page, "Run").click();
  await expect(page.getByRole("heading", { name: "blog", level: 1 })).toBeVisible();
});
