import { defineConfig } from "vite";

export default defineConfig({
  base: "/ui/",
  build: {
    outDir: "../server/internal/core/console/static/app",
    emptyOutDir: true,
    target: "es2022",
    rolldownOptions: {
      // React libraries mark modules with "use client", which means nothing without server rendering.
      onwarn: (warning, warn) => warning.code !== "MODULE_LEVEL_DIRECTIVE" && warn(warning),
    },
  },
  // `npm run dev` uses the API of `berth agent -dev`.
  server: { proxy: { "/v1": { target: "http://127.0.0.1:7460", ws: true } } },
});
