import { Fragment, Suspense, useCallback, useState, type ReactNode } from "react";
import { ErrorBox, Loading } from "./Load";

export type OnClose = (error?: Error) => void;

/** Reconnect shows an interactive session, and offers to start it again once it has closed. */
export function Reconnect({ children }: { children: (onClose: OnClose) => ReactNode }) {
  const [attempt, setAttempt] = useState(0);
  const [closed, setClosed] = useState<{ error?: Error }>();
  const onClose = useCallback<OnClose>((error) => setClosed((first) => first ?? { error }), []);
  const again = () => {
    setClosed(undefined);
    setAttempt(attempt + 1);
  };
  return (
    <>
      <ErrorBox error={closed?.error} />
      {closed && (
        <p className="row" role="status">
          The session has closed. <button onClick={again}>Reconnect</button>
        </p>
      )}
      <Suspense fallback={<Loading />}>
        <Fragment key={attempt}>{children(onClose)}</Fragment>
      </Suspense>
    </>
  );
}
