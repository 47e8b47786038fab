import { lazy } from "react";

// These depend on large libraries, which load only on the pages that use them.
export const Terminal = lazy(() => import("./Terminal"));
export const Screen = lazy(() => import("./Screen"));
export const Editor = lazy(() => import("./Editor"));
