// Drives the generated form of any kind.
import { expect } from "@playwright/test";
import { readFileSync } from "node:fs";
import { format, formatFree } from "../src/forms/notation";
import { button, card } from "./fixtures";

export const messages = JSON.parse(readFileSync(new URL("../src/forms/messages.json", import.meta.url), "utf8"));

/** control returns an element of the form, after unfolding the settings around it. */
async function control(page, id) {
  const element = page.locator(`[id="${id}"]`);
  await element.evaluate((e) => {
    for (let fold = e.closest("details"); fold; fold = fold.parentElement.closest("details")) fold.open = true;
  });
  return element;
}

async function enterValue(page, id, text) {
  const input = await control(page, id);
  const type = await input.evaluate((e) => e.type);
  if (type === "checkbox") await input.setChecked(text === "true");
  else if (type === "select-one") await input.selectOption(text);
  else await input.fill(text);
}

/** enter puts the values of a spec into the form. Items of a list replace those at the same positions. */
export async function enter(page, message, spec, prefix = "spec") {
  for (const [name, value] of Object.entries(spec)) {
    const [field, id] = [messages[message].find((f) => f.name === name), `${prefix}-${name}`];
    const isMap = ["map", "counts", "free"].includes(field.type);
    if (!isMap && !field.list && !field.message) {
      await enterValue(page, id, format(field.type, value));
      continue;
    }
    const list = await control(page, id);
    for (const [i, item] of (isMap ? Object.entries(value) : [value].flat()).entries()) {
      if ((await list.locator("> .item").count()) <= i) await list.locator("> .add").click();
      if (isMap) {
        await enterValue(page, `${id}-${i}-key`, item[0]);
        await enterValue(page, `${id}-${i}-value`, field.type === "free" ? formatFree(item[1]) : String(item[1]));
      } else if (field.message) await enter(page, field.message, item, `${id}-${i}`);
      else await enterValue(page, `${id}-${i}`, format(field.type, item));
    }
  }
}

/** save reviews and saves the form, and fails with the reason if the input is refused. */
export async function save(page) {
  await button(page, "Review").click();
  await expect(card(page, "Changes").or(page.getByRole("alert"))).toBeVisible();
  expect(await page.getByRole("alert").allTextContents()).toEqual([]);
  await button(card(page, "Changes"), "Save").click();
  await expect(page.getByRole("navigation", { name: "Sections" }).locator("[aria-current=page]")).toHaveText("Status");
}
