import { useState } from "react";
import { post } from "../api/streams";
import type { Streams } from "../api/types";
import { bytes, num } from "../format";
import { Meter } from "./layout";

interface Step {
  step?: string;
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
  /** stream is post for an RPC whose frames are steps, or have one as `progress`. */
  const stream = <P extends keyof Streams>(path: P, request: Streams[P]["request"]) =>
    track("starting", () =>
      post(path, request, (frame: Step & { progress?: Step }) => {
        const { step, done, total } = frame.progress ?? frame;
        if (step) report({ step, done, total });
      }),
    );
  const amount = num(current?.total) > 0 ? `: ${bytes(current?.done)} of ${bytes(current?.total)}` : "…";
  const meter = current && <Meter used={current.done} total={current.total} label={`${current.step}${amount}`} />;
  return { track, report, stream, meter };
}
