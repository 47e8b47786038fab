import { useEffect, useLayoutEffect, useRef, useState } from "react";
import { get, sleep, text } from "../../api/streams";
import { Card } from "../../components/layout";
import { Empty, Load } from "../../components/Load";
import { useParam } from "../../routes";
import type { TaskProps } from "./Alloc";
import { isActive } from "./Allocs";

/** limit is how many characters of the end of a log are kept. */
const limit = 256 << 10;

// eslint-disable-next-line no-control-regex -- terminal escape sequences
const escapes = /\x1b\[[0-9;?]*[A-Za-z]/g;

/** useLog follows a log. After an interruption it reads the tail again, so no line appears twice. */
function useLog(id: string, task: string, stream: string, follow: boolean) {
  const [log, setLog] = useState<{ data: string | undefined; error: unknown }>({ data: undefined, error: null });
  useEffect(() => {
    const stop = new AbortController();
    const read = async () => {
      const query = { task, stream, follow: String(follow), tail_bytes: String(limit) };
      const opened = get(`/v1/allocs/${id}/logs`, query, stop.signal);
      let data = "";
      // The response does not start until the log has content.
      const quiet = setTimeout(() => setLog({ data, error: null }), 1000);
      for await (const part of text(await opened.finally(() => clearTimeout(quiet)))) {
        setLog({ data: (data = (data + part).slice(-limit)), error: null });
      }
      setLog({ data, error: null });
    };
    void (async () => {
      do {
        await read().catch((error: unknown) => stop.signal.aborted || setLog((last) => ({ ...last, error })));
        await sleep(2000);
      } while (follow && !stop.signal.aborted);
    })();
    return () => stop.abort();
  }, [id, task, stream, follow]);
  return log;
}

export function Logs({ alloc, task }: TaskProps) {
  const [stream, setStream] = useParam("stream", "stdout");
  const log = useLog(alloc.id, task, stream, isActive(alloc));
  const buttons = ["stdout", "stderr"].map((name) => (
    <button key={name} aria-pressed={name === stream} onClick={() => setStream(name)}>
      {name}
    </button>
  ));
  return (
    <Card title={`Logs of ${task}`} actions={buttons}>
      <Load query={log}>
        {(data) => (data ? <Output text={data} /> : <Empty>The task has written nothing to {stream}.</Empty>)}
      </Load>
    </Card>
  );
}

/** Output stays at the end of the log unless the user has scrolled up. */
function Output({ text }: { text: string }) {
  const element = useRef<HTMLPreElement>(null);
  const atEnd = useRef(true);
  useLayoutEffect(() => {
    if (atEnd.current) element.current!.scrollTop = element.current!.scrollHeight;
  }, [text]);
  return (
    <pre
      ref={element}
      role="log"
      aria-live="off"
      tabIndex={0}
      onScroll={({ currentTarget: e }) => (atEnd.current = e.scrollHeight - e.scrollTop - e.clientHeight < 20)}
    >
      {text.replace(escapes, "")}
    </pre>
  );
}
