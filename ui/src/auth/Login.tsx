import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { api, queries, token } from "../api/client";
import { ErrorBox } from "../components/Load";
import logo from "../logo.svg";
import { startLogin } from "./oidc";

async function signIn(secret: string) {
  if (!/^[!-~]+$/.test(secret)) throw new Error("A token has no spaces or special characters. Paste it again.");
  await api.GET("/v1/auth/caller", { headers: { Authorization: `Bearer ${secret}` } });
  token.set(secret);
  await queries.resetQueries();
}

export function Login({ reason }: { reason: unknown }) {
  const [secret, setSecret] = useState("");
  const login = useMutation({ mutationFn: (method: () => Promise<void>) => method() });
  return (
    <main className="login">
      <form
        className="card stack"
        onSubmit={(event) => {
          event.preventDefault();
          login.mutate(() => signIn(secret.trim()));
        }}
      >
        <h1>
          <img src={logo} alt="" /> Sign in to Berth
        </h1>
        <label>
          Token
          <input type="password" required autoFocus value={secret} onChange={(e) => setSecret(e.target.value)} />
        </label>
        <p className="muted">
          An administrator creates a token with <code>berth token create</code>.
        </p>
        <ErrorBox error={login.error ?? reason} />
        <button className="primary" disabled={login.isPending}>
          Sign in
        </button>
        <button type="button" disabled={login.isPending} onClick={() => login.mutate(startLogin)}>
          Sign in with OIDC
        </button>
      </form>
    </main>
  );
}
