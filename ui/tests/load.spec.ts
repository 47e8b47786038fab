// Measures page loads against the two servers of BenchmarkConsole in server/internal/core/api.
import { test } from "@playwright/test";

const rounds = 9;
const pages = {
  overview: ["", ".heat a"],
  nodes: ["nodes", "tbody tr"],
  jobs: ["jobs", "tbody tr"],
  allocations: ["allocs", "tbody tr"],
};

/** load opens a page with an empty cache, and returns the time until it shows data and the bytes transferred. */
async function load(browser, server, [path, selector]) {
  const page = await browser.newPage();
  await page.addInitScript((selector) => {
    window["shown"] = new Promise((resolve) => {
      new MutationObserver(() => document.querySelector(selector) && resolve(performance.now())).observe(document, {
        childList: true,
        subtree: true,
      });
    });
  }, selector);
  await page.goto(`${server}/ui/${path}`);
  const result = await page.evaluate(async () => ({
    ms: await window["shown"],
    bytes: performance.getEntries().reduce((sum, entry) => sum + (entry["transferSize"] ?? 0), 0),
  }));
  await page.close();
  return result;
}

const median = (results) => results.map((r) => r.ms).sort((a, b) => a - b)[rounds >> 1];

test("page loads", async ({ browser }) => {
  for (const [name, target] of Object.entries(pages)) {
    const [small, large] = [[], []];
    for (let i = 0; i < rounds; i++) {
      small.push(await load(browser, process.env.SMALL, target));
      large.push(await load(browser, process.env.LARGE, target));
    }
    const [a, b] = [median(small), median(large)];
    console.log(
      `${name.padEnd(12)} 100 nodes ${a.toFixed(0)} ms, 10,000 nodes ${b.toFixed(0)} ms, ${(b / a).toFixed(2)}x, first load ${(large[0].bytes / 1000).toFixed(0)} KB`,
    );
  }
});
