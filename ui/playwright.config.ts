import { defineConfig } from "@playwright/test";
import { execSync } from "node:child_process";

// The headless shell is Chromium without the browser's own UI, and needs much less CPU time.
const findChromium = "command -v chromium-headless-shell || command -v chromium";

// The tests need a cluster, which e2e/testdata/netns/console.txtar provides.
export default defineConfig({
  testDir: "tests",
  outputDir: process.env.WORK ? `${process.env.WORK}/test-results` : "test-results",
  workers: 1,
  maxFailures: 1,
  reporter: "list",
  timeout: 240_000,
  expect: { timeout: 60_000 },
  use: {
    baseURL: process.env.CONSOLE,
    ignoreHTTPSErrors: true, // the cluster has its own CA
    viewport: { width: 1400, height: 900 },
    actionTimeout: 60_000,
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? execSync(findChromium, { encoding: "utf8" }).trim(),
      args: ["--disable-gpu", "--disable-quic", "--no-proxy-server"],
    },
  },
});
