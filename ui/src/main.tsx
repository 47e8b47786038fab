import { QueryClientProvider } from "@tanstack/react-query";
import { createRoot } from "react-dom/client";
import { Router } from "wouter";
import { queries } from "./api/client";
import { App } from "./App";
import { finishLogin } from "./auth/oidc";
import "./style.css";

function render(loginError?: unknown) {
  createRoot(document.getElementById("root")!).render(
    <QueryClientProvider client={queries}>
      <Router base="/ui">
        <App loginError={loginError} />
      </Router>
    </QueryClientProvider>,
  );
}

finishLogin().then(render, render);
