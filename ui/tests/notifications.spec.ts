// Run by e2e/testdata/netns/console_full.txtar.
import { expect } from "@playwright/test";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { berth, button, card, shot, signIn, test } from "./fixtures";

test("a notification can be tested", async ({ page }) => {
  const titles = [];
  const hook = createServer((request, response) =>
    request.on("data", (body) => titles.push(JSON.parse(body).title)).on("end", () => response.end()),
  );
  await once(hook.listen(0, "127.0.0.1"), "listening");
  const spec = `notification "team" {
    type        = "webhook"
    credentials = "team-hook"
    delay       = "1h"
  }
  egress_policy "default" { allow_addresses = ["127.0.0.1:${hook.address().port}"] }`;
  writeFileSync(`${process.env.WORK}/team.hcl`, spec);
  berth("apply", "-detach", "-f", "team.hcl");

  await signIn(page, process.env.ADMIN, "resources/notification/default/team");
  await button(page, "Send test").click();
  await expect(page.getByRole("dialog")).toContainText("does not exist");

  berth("var", "put", "team-hook", `url=http://127.0.0.1:${hook.address().port}/`);
  await button(page.getByRole("dialog"), "Send test").click();
  await expect(card(page, "Delivery")).toContainText("accepted a test message");
  expect(titles).toEqual(["test of notification default/team"]);
  await shot(page, "notification");
  berth("delete", "-yes", "notification", "team");
  hook.close();
});
