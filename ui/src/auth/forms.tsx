import type { ReactNode } from "react";
import { Field, formOf, type Form } from "../components/Action";
import logo from "../logo.svg";

/** Doorway is a page without the menu, for users who cannot use the console yet. */
export function Doorway({ title, children }: { title: string; children: ReactNode }) {
  return (
    <main className="login">
      <div className="card stack">
        <h1>
          <img src={logo} alt="" /> {title}
        </h1>
        {children}
      </div>
    </main>
  );
}

export function InlineForm({ onSubmit, children }: { onSubmit: (form: Form) => void; children: ReactNode }) {
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault();
        onSubmit(formOf(event.currentTarget));
      }}
    >
      {children}
    </form>
  );
}

export const CurrentPassword = () => (
  <Field label="Current password" name="password" type="password" autoComplete="current-password" required />
);

export const NewPassword = () => (
  <>
    <Field label="New password" name="new" type="password" autoComplete="new-password" required minLength={12} />
    <Field label="Repeat it" name="again" type="password" autoComplete="new-password" required />
    <small>Use at least 12 characters, such as several unrelated words.</small>
  </>
);

/** newPasswordOf returns the value of NewPassword. */
export function newPasswordOf(form: Form): string {
  if (form("new") !== form("again")) throw new Error("The passwords differ.");
  return form("new");
}
