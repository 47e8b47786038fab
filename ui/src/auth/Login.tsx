import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { api, queries, token } from "../api/client";
import { Field, type Form } from "../components/Action";
import { ErrorBox } from "../components/Load";
import { Doorway, InlineForm } from "./forms";
import { startLogin } from "./oidc";
import { passwordLogin, signWithPasskey, type Challenge, type Credentials } from "./password";

async function tokenLogin(secret: string) {
  if (!/^[!-~]+$/.test(secret)) throw new Error("A token has no spaces or special characters. Paste it again.");
  await api.GET("/v1/auth/caller", { headers: { Authorization: `Bearer ${secret}` } });
  token.set(secret);
  await queries.resetQueries();
}

/** Pending is a login whose password was right, and that needs a second factor. */
export interface Pending {
  credentials: Credentials;
  challenge: Challenge;
}

export function Login({ reason }: { reason: unknown }) {
  const [pending, setPending] = useState<Pending>();
  const login = useMutation({ mutationFn: (method: () => Promise<void>) => method() });
  const withPassword = async (form: Form) => {
    const credentials = { username: form("username"), password: form("password") };
    const challenge = await passwordLogin(credentials);
    if (challenge) setPending({ credentials, challenge });
    else await queries.resetQueries();
  };
  if (pending)
    return <SecondStep {...pending} onDone={() => queries.resetQueries()} onCancel={() => setPending(undefined)} />;
  return (
    <Doorway title="Sign in to Berth">
      <ErrorBox error={login.error ?? reason} />
      <InlineForm onSubmit={(form) => login.mutate(() => withPassword(form))}>
        <Field label="User name" name="username" autoComplete="username" autoCapitalize="none" required autoFocus />
        <Field label="Password" name="password" type="password" autoComplete="current-password" required />
        <button className="primary" disabled={login.isPending}>
          Sign in
        </button>
      </InlineForm>
      <button disabled={login.isPending} onClick={() => login.mutate(startLogin)}>
        Sign in with OIDC
      </button>
      <InlineForm onSubmit={(form) => login.mutate(() => tokenLogin(form("token").trim()))}>
        <Field label="Token" name="token" type="password" autoComplete="off" required />
        <button disabled={login.isPending}>Sign in with a token</button>
      </InlineForm>
    </Doorway>
  );
}

type StepProps = Pending & { onDone: () => Promise<void> | void; onCancel: () => void };

export function SecondStep({ credentials, challenge, onDone, onCancel }: StepProps) {
  const login = useMutation({
    mutationFn: async (code?: string) => {
      // Each attempt uses up the passkey's challenge, so ask for a new one.
      const options = code === undefined ? (await passwordLogin(credentials))?.passkey_options : undefined;
      const passkey = options && (await signWithPasskey(options));
      if (await passwordLogin({ ...credentials, code, passkey })) throw new Error("A second factor is required.");
      await onDone();
    },
  });
  return (
    <Doorway title="Second factor">
      <ErrorBox error={login.error} />
      {challenge.passkey_options && (
        <button className="primary" disabled={login.isPending} onClick={() => login.mutate(undefined)}>
          Use a passkey
        </button>
      )}
      <InlineForm onSubmit={(form) => login.mutate(form("code"))}>
        <Field label="Code" name="code" autoComplete="one-time-code" required autoFocus />
        <small>Enter {challenge.totp && "the code from your authenticator app, or "}a recovery code.</small>
        <button className={challenge.totp ? "primary" : undefined} disabled={login.isPending}>
          Verify
        </button>
      </InlineForm>
      <button onClick={onCancel}>Cancel</button>
    </Doorway>
  );
}
