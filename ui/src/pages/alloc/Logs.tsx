import { useEffect, useState } from "react";
import { get, sleep, text } from "../../api/streams";
import { Card } from "../../components/layout";
import { Search } from "../../components/lists";
import { Empty, Load } from "../../components/Load";
import { LogView, plainText, Streams, useLogSearch } from "../../components/LogView";
import { useParam } from "../../routes";
import type { TaskProps } from "./task";
import { isActive } from "./Allocs";

/** limit is how many characters of the end of a log are kept. */
const limit = 256 << 10;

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

/** Logs opens stderr for a task that has failed or crashed. */
export function Logs({ alloc, task }: TaskProps) {
  const state = alloc.tasks.find((t) => t.task === task);
  const [fallback] = useState(state?.failed || state?.crashes?.count ? "stderr" : "stdout");
  const [stream, setStream] = useParam("stream", fallback);
  const [search, matches] = useLogSearch();
  const log = useLog(alloc.id, task, stream, isActive(alloc));
  const actions = (
    <>
      <Search label="Search logs" />
      <Streams names={["stdout", "stderr"]} current={stream} choose={setStream} />
    </>
  );
  return (
    <Card title={`Logs of ${task}`} actions={actions}>
      <Load query={log}>
        {(data) => {
          if (!data) return <Empty>The task has written nothing to {stream}.</Empty>;
          const shown = search ? plainText(data).split("\n").filter(matches).join("\n") : plainText(data);
          return shown ? <LogView>{shown}</LogView> : <Empty>No recent lines match.</Empty>;
        }}
      </Load>
    </Card>
  );
}
