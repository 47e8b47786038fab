import { useEffect, useRef, useState, type RefObject } from "react";
import type { Transfer } from "../api/upload";
import { bytes } from "../format";
import { Meter } from "./layout";

/** useTransfer runs an upload in a dialog, which shows `meter`. Closing the dialog cancels it without an error. */
export function useTransfer() {
  const current = useRef<AbortController>(null);
  const [progress, setProgress] = useState<{ sent: number; size: number }>();
  const run = async (upload: (transfer: Transfer) => Promise<unknown>) => {
    const { signal } = (current.current = new AbortController());
    const askFirst = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", askFirst);
    try {
      await upload({ signal, onProgress: (sent, size) => setProgress({ sent, size }) });
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      removeEventListener("beforeunload", askFirst);
      setProgress(undefined);
    }
  };
  return { run, meter: <Progress upload={current} {...progress} /> };
}

function Progress({
  upload,
  sent = 0,
  size,
}: {
  upload: RefObject<AbortController | null>;
  sent?: number;
  size?: number;
}) {
  useEffect(() => () => upload.current?.abort(), [upload]);
  if (size === undefined) return <small>Closing this dialog cancels the upload.</small>;
  return <Meter used={sent} total={size} label={sent < size ? `${bytes(sent)} of ${bytes(size)}` : "Verifying…"} />;
}
