import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { lintGutter, setDiagnostics, type Diagnostic } from "@codemirror/lint";
import { Transaction, type Text } from "@codemirror/state";
import { EditorView, keymap, lineNumbers } from "@codemirror/view";
import { useEffect, useEffectEvent, useLayoutEffect, useRef, useState } from "react";
import type { Api } from "../api/types";

interface Props {
  label: string;
  value: string;
  onChange: (text: string) => void;
  problems: Api<"Problem">[];
}

/** diagnose marks the word at a problem's position, if its field has one (file:line:column). */
function diagnose(doc: Text, { field, reason, remedy }: Api<"Problem">): Diagnostic[] {
  const position = /:(\d+):(\d+)/.exec(field);
  if (!position) return [];
  const line = doc.line(Math.max(1, Math.min(Number(position[1]), doc.lines)));
  const column = Math.max(0, Math.min(Number(position[2]) - 1, line.length));
  const length = /^\S*/.exec(line.text.slice(column))![0].length;
  const from = line.from + column;
  return [{ from, to: from + length, severity: "error", message: remedy ? `${reason}\n${remedy}` : reason }];
}

export default function Editor({ label, value, onChange, problems }: Props) {
  const element = useRef<HTMLDivElement>(null);
  const [view, setView] = useState<EditorView>();
  const changed = useEffectEvent(onChange);
  const initial = useEffectEvent(() => value);
  useEffect(() => {
    const editor = new EditorView({
      doc: initial(),
      parent: element.current!,
      extensions: [
        lineNumbers(),
        lintGutter(),
        history(),
        keymap.of([...defaultKeymap, ...historyKeymap]),
        EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
        EditorView.updateListener.of(({ docChanged, transactions, state }) => {
          if (docChanged && !transactions.some((t) => t.annotation(Transaction.remote))) changed(state.doc.toString());
        }),
      ],
    });
    setView(editor);
    return () => editor.destroy();
  }, [label]);
  useLayoutEffect(() => {
    if (!view || view.state.toText(value).eq(view.state.doc)) return;
    const changes = { from: 0, to: view.state.doc.length, insert: value };
    view.dispatch({ changes, annotations: Transaction.remote.of(true) });
  }, [view, value]);
  useEffect(() => {
    view?.dispatch(
      setDiagnostics(
        view.state,
        problems.flatMap((problem) => diagnose(view.state.doc, problem)),
      ),
    );
  }, [view, problems]);
  return <div className="editor" ref={element} />;
}
