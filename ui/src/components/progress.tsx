import { useState } from "react";
import { post } from "../api/streams";
import { bytes, num } from "../format";
import { Meter } from "./layout";

interface Step {
  step: string;
  done?: number | string;
  total?: number | string;
}

/** useProgress runs long operations, and returns the meter that shows the current one. */
export function useProgress() {
  const [current, report] = useState<Step>();
  /** track shows a step until the work has ended. The work may report later steps. */
  const track = <T,>(step: string, work: () => Promise<T>) => {
    report({ step });
    return work().finally(() => report(undefined));
  };
  /** stream calls a streaming RPC whose messages are steps, or have one as `progress`. It returns the last message. */
  const stream = <T extends object>(path: string, body: object) =>
    track("starting", async () => {
      let last: T | undefined;
      for await (const message of post<T & Partial<Step> & { progress?: Step }>(path, body)) {
        const { step, done, total } = message.progress ?? message;
        if (step) report({ step, done, total });
        last = message;
      }
      return last;
    });
  const amount = num(current?.total) > 0 ? `: ${bytes(current?.done)} of ${bytes(current?.total)}` : "…";
  const meter = current && <Meter used={current.done} total={current.total} label={current.step + amount} />;
  return { track, report, stream, meter };
}
