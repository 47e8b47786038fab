import { useEffect, useState } from "react";
import { queries } from "../../api/client";
import { decode, post } from "../../api/streams";
import type { Api, Streams } from "../../api/types";
import { JobDiff } from "../../components/Diff";
import { Card } from "../../components/layout";
import { ErrorBox } from "../../components/Load";
import { withUploads } from "./uploads";

type Step = Api<"PackProgress">;
type Path = "/v1/packs/{name}/change" | "/v1/packs/{name}/actions/{action}";

/** maxSteps limits the steps that are shown. An action can print without end. */
const maxSteps = 2000;

export type Operation = ReturnType<typeof useOperation>;

/**
 * useOperation runs the operations of a namespace's packs. One continues when the user opens another
 * page of the console, but closing the browser's tab interrupts it.
 */
export function useOperation() {
  const [steps, setSteps] = useState<Step[]>([]);
  const [error, setError] = useState<unknown>();
  const [running, setRunning] = useState(false);
  const [preview, setPreview] = useState(false);
  const started = steps.length > 0;
  useEffect(() => void document.getElementById("progress")?.scrollIntoView({ block: "end" }), [started, error]);
  /** run reports whether the operation has succeeded. */
  const run = async (
    path: Path,
    request: Streams[Path]["request"],
    uploads: Record<string, File> = {},
  ): Promise<boolean> => {
    const warn = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", warn);
    setSteps([]);
    setError(undefined);
    setRunning(true);
    setPreview("dry_run" in request && Boolean(request.dry_run));
    try {
      const sent = await withUploads(request, uploads, (object, message) =>
        setSteps([{ step: "image", object, message, diff: [], stdout: "", stderr: "", notes: "" }]),
      );
      await post(path, sent, (step) => setSteps((earlier) => [...earlier.slice(-maxSteps), step as Step]));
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
  return { steps, error, running, preview, run };
}

function lineOf({ step, object, message, stdout, stderr }: Step): string {
  if (step === "output") return [stdout, stderr].map((data) => new TextDecoder().decode(decode(data))).join("");
  return `${[step, object, message].filter(Boolean).join("  ")}\n`;
}

export function Progress({ operation: { steps, error, running, preview } }: { operation: Operation }) {
  if (!running && !error && steps.length === 0) return null;
  const changed = steps.filter((step) => step.diff.length > 0);
  return (
    <div id="progress">
      <Card title="Progress" actions={running && <small>Closing this tab interrupts the operation.</small>}>
        {preview && <p>This is a preview. The steps below have not been applied.</p>}
        <pre tabIndex={0} role="log" hidden={steps.length === 0} className="scroll">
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
