import { defineConfig } from "@playwright/test";
import { execSync } from "node:child_process";

// The tests need a cluster, which e2e/testdata/script/console.txtar provides.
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
      executablePath: process.env.CHROMIUM ?? execSync("command -v chromium", { encoding: "utf8" }).trim(),
      args: ["--disable-gpu", "--disable-quic", "--no-proxy-server"],
    },
  },
});
