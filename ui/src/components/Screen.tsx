import RFB from "@novnc/novnc";
import { useEffect, useRef } from "react";
import { connect, decode, encode, type Session } from "../api/streams";
import type { OnClose } from "./Reconnect";

/** Channel presents an attach session to noVNC as a binary WebSocket. */
class Channel {
  binaryType = "arraybuffer";
  protocol = "";
  readyState: number = WebSocket.OPEN;
  onopen = null;
  onerror = null;
  onmessage: ((event: { data: ArrayBuffer }) => void) | null = null;
  onclose: ((event: { code: number }) => void) | null = null;
  private readonly session: Session;

  constructor(path: string, task: string, onClose: OnClose) {
    this.session = connect(
      path,
      { task, channel: "vnc" },
      ({ data }) => data && this.onmessage?.({ data: decode(data).buffer }),
      (error) => {
        onClose(error);
        this.close();
      },
    );
  }

  send(data: Uint8Array) {
    this.session.send({ data: encode(data) });
  }

  close() {
    this.session.close();
    this.readyState = WebSocket.CLOSED;
    queueMicrotask(() => this.onclose?.({ code: 1000 }));
  }
}

export default function Screen({ path, task, onClose }: { path: string; task: string; onClose: OnClose }) {
  const element = useRef<HTMLDivElement>(null);
  const keys = useRef<HTMLButtonElement>(null);
  const client = useRef<RFB>(null);
  useEffect(() => {
    const channel = new Channel(path, task, onClose);
    const rfb = (client.current = new RFB(element.current!, channel));
    rfb.scaleViewport = true;
    return () => {
      if (channel.readyState === WebSocket.OPEN) rfb.disconnect();
    };
  }, [path, task, onClose]);
  return (
    <>
      <div className="row">
        <button onClick={() => client.current?.focus()}>Capture keyboard</button>
        <button ref={keys} onClick={() => client.current?.sendCtrlAltDel()}>
          Send Ctrl+Alt+Del
        </button>
        <small>Shift+Esc releases the keyboard.</small>
      </div>
      <div
        className="screen"
        onKeyDownCapture={(event) => {
          if (event.key !== "Escape" || !event.shiftKey) return;
          event.stopPropagation();
          keys.current?.focus();
        }}
      >
        <div ref={element} />
      </div>
    </>
  );
}
