import { useEffect, useState } from "react";
import { ApiError, queries, send } from "../../api/client";
import { decode, text } from "../../api/streams";
import type { Api } from "../../api/types";
import { JobDiff } from "../../components/Diff";
import { Card } from "../../components/layout";
import { ErrorBox } from "../../components/Load";

type Step = Api<"PackProgress">;

/** maxSteps limits the steps that are shown. An action can print without end. */
const maxSteps = 2000;

async function* stream(path: string, body: object): AsyncGenerator<Step> {
  const headers = { "Content-Type": "application/json" };
  const response = await send(new Request(path, { method: "POST", headers, body: JSON.stringify(body) }));
  let rest = "";
  for await (const part of text(response)) {
    const lines = (rest + part).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines.filter(Boolean)) {
      const step = JSON.parse(line) as Step & { error?: Api<"Problem"> };
      if (step.error) throw new ApiError(step.error);
      yield step;
    }
  }
}

export type Operation = ReturnType<typeof useOperation>;

/**
 * useOperation runs the operations of a namespace's packs. One continues when the user opens another
 * page of the console, but closing the browser's tab interrupts it.
 */
export function useOperation() {
  const [steps, setSteps] = useState<Step[]>([]);
  const [error, setError] = useState<unknown>();
  const [running, setRunning] = useState(false);
  const started = steps.length > 0;
  useEffect(() => void document.getElementById("progress")?.scrollIntoView({ block: "end" }), [started, error]);
  /** run reports whether the operation has succeeded. route follows the pack's path. */
  const run = async (name: string, route: string, body: object): Promise<boolean> => {
    const warn = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", warn);
    setSteps([]);
    setError(undefined);
    setRunning(true);
    try {
      for await (const step of stream(`/v1/packs/${encodeURIComponent(name)}/${route}`, body)) {
        setSteps((earlier) => [...earlier.slice(-maxSteps), step]);
      }
      return true;
    } catch (failure) {
      setError(failure);
      return false;
    } finally {
      removeEventListener("beforeunload", warn);
      setRunning(false);
      void queries.invalidateQueries();
    }
  };
  return { steps, error, running, run };
}

function lineOf({ step, object, message, stdout, stderr }: Step): string {
  if (step === "output") return [stdout, stderr].map((data) => new TextDecoder().decode(decode(data))).join("");
  return `${[step, object, message].filter(Boolean).join("  ")}\n`;
}

export function Progress({ operation: { steps, error, running } }: { operation: Operation }) {
  if (!running && !error && steps.length === 0) return null;
  const changed = steps.filter((step) => step.diff.length > 0);
  return (
    <div id="progress">
      <Card title="Progress" actions={running && <small>Closing this tab interrupts the operation.</small>}>
        <pre role="log" hidden={steps.length === 0} className="scroll">
          {steps.map(lineOf).join("")}
        </pre>
        {changed.map((step) => (
          <details key={step.object}>
            <summary>{step.object}</summary>
            <JobDiff diff={step.diff} empty="" />
          </details>
        ))}
        <ErrorBox error={error} />
      </Card>
    </div>
  );
}
