package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Exec, attach and console sessions over WebSockets. Every message is a JSON frame. The first must
// be a start frame, whose alloc_id is taken from the path. If a session fails, the server sends
// {"error": {...}} and closes the connection.

// maxFrame is the largest message of a session, in bytes.
const maxFrame = 1 << 20

// pingPeriod is the interval between pings, which keep idle sessions alive through proxies.
const pingPeriod = 30 * time.Second

func (g *Gateway) exec(w http.ResponseWriter, r *http.Request) {
	overWebSocket(w, r, func(ctx context.Context, cancel context.CancelFunc, ws *websocket.Conn) error {
		start := &berthv1.ExecFrame{}
		if err := readStart(ctx, ws, start, func() bool { return start.GetStart() != nil }); err != nil {
			return err
		}
		start.GetStart().AllocId = r.PathValue("alloc_id")
		stream, err := g.allocs.Exec(ctx)
		if err != nil {
			return err
		}
		return relayFrames(ctx, cancel, g.cfg.Start, ws, stream, start, func() *berthv1.ExecFrame { return &berthv1.ExecFrame{} })
	})
}

func (g *Gateway) attach(w http.ResponseWriter, r *http.Request) {
	overWebSocket(w, r, func(ctx context.Context, cancel context.CancelFunc, ws *websocket.Conn) error {
		start := &berthv1.AttachFrame{}
		if err := readStart(ctx, ws, start, func() bool { return start.GetStart() != nil }); err != nil {
			return err
		}
		start.GetStart().AllocId = r.PathValue("alloc_id")
		stream, err := g.allocs.Attach(ctx)
		if err != nil {
			return err
		}
		return relayFrames(ctx, cancel, g.cfg.Start, ws, stream, start, func() *berthv1.AttachFrame { return &berthv1.AttachFrame{} })
	})
}

// machineConsole is AttachMachine over a WebSocket.
func (g *Gateway) machineConsole(w http.ResponseWriter, r *http.Request) {
	overWebSocket(w, r, func(ctx context.Context, cancel context.CancelFunc, ws *websocket.Conn) error {
		start := &berthv1.MachineConsoleFrame{}
		if err := readStart(ctx, ws, start, func() bool { return start.GetStart() != nil }); err != nil {
			return err
		}
		start.GetStart().Machine = r.PathValue("machine")
		stream, err := berthv1.NewMachineServiceClient(g.cfg.Conn).AttachMachine(ctx)
		if err != nil {
			return err
		}
		return relayFrames(ctx, cancel, g.cfg.Start, ws, stream, start, func() *berthv1.MachineConsoleFrame { return &berthv1.MachineConsoleFrame{} })
	})
}

// overWebSocket runs a session on a WebSocket, and closes it with a status that reflects the
// result.
func overWebSocket(w http.ResponseWriter, r *http.Request, session func(context.Context, context.CancelFunc, *websocket.Conn) error) {
	if len(r.URL.Query()) > 0 {
		WriteProblem(w, problem.New(problem.Invalid, "query", "a session takes its parameters in its first frame"))
		return
	}
	handshake := &handshakeWriter{ResponseWriter: w}
	ws, err := websocket.Accept(handshake, r, &websocket.AcceptOptions{Subprotocols: []string{webSocketProtocol}})
	if err != nil {
		handshake.refuse(err)
		return
	}
	ws.SetReadLimit(maxFrame)
	ctx, cancel := context.WithCancel(callContext(r))
	defer cancel()
	err = session(ctx, cancel, ws)
	if err == nil {
		_ = ws.Close(websocket.StatusNormalClosure, "")
		return
	}
	p := problem.From(err)
	_ = ws.Write(ctx, websocket.MessageText, problemJSON(p.Proto()))
	code := websocket.StatusInternalError
	if p.Kind.HTTP() < http.StatusInternalServerError {
		code = websocket.StatusPolicyViolation
	}
	_ = ws.Close(code, string(p.Kind))
}

// handshakeWriter withholds the plain text with which websocket.Accept refuses a request.
type handshakeWriter struct {
	http.ResponseWriter
	refusal int // the withheld status
}

func (w *handshakeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *handshakeWriter) Write(data []byte) (int, error) { return len(data), nil }

func (w *handshakeWriter) WriteHeader(status int) {
	if status == http.StatusSwitchingProtocols {
		w.ResponseWriter.WriteHeader(status)
	} else {
		w.refusal = status
	}
}

// refuse sends the error of websocket.Accept as a problem, with the withheld status.
func (w *handshakeWriter) refuse(err error) {
	p := problem.New(problem.Invalid, "", "%w", err).WithRemedy("connect with a WebSocket client")
	switch {
	case w.refusal == http.StatusForbidden:
		p = problem.New(problem.Denied, "Origin", "cross-origin browser requests are not allowed")
	case w.refusal >= http.StatusInternalServerError:
		p.Kind = problem.Unsupported
	}
	writeProblemAs(w.ResponseWriter, cmp.Or(w.refusal, p.Kind.HTTP()), p)
}

// readStart reads the first frame of a session.
func readStart(ctx context.Context, ws *websocket.Conn, frame proto.Message, isStart func() bool) error {
	if err := readFrame(ctx, ws, frame); err != nil {
		return err
	}
	if !isStart() {
		return problem.New(problem.Invalid, "start", "the first frame of a session must be start")
	}
	return nil
}

// relayFrames relays frames between a WebSocket and a stream until the stream ends. cancel cancels ctx,
// the stream's context.
func relayFrames[F proto.Message](ctx context.Context, cancel context.CancelFunc, spawn func(func()) bool, ws *websocket.Conn, stream interface {
	Send(F) error
	Recv() (F, error)
}, start F, blank func() F) error {
	if err := stream.Send(start); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	refused := make(chan error, 1)
	spawn(func() {
		for {
			frame := blank()
			if err := readFrame(ctx, ws, frame); err != nil { // the client disconnected or sent an invalid frame
				refused <- err
				cancel()
				return
			}
			if stream.Send(frame) != nil {
				return // the stream is closed, and Recv returns the error
			}
		}
	})
	spawn(func() { ping(ctx, ws) })
	for {
		frame, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			select {
			case cause := <-refused:
				return cause
			default:
			}
			return err
		}
		data, err := toJSON(frame)
		if err != nil {
			return err
		}
		if err := ws.Write(ctx, websocket.MessageText, data); err != nil {
			return err
		}
	}
}

func ping(ctx context.Context, ws *websocket.Conn) {
	tick := time.NewTicker(pingPeriod)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if ws.Ping(ctx) != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

func readFrame(ctx context.Context, ws *websocket.Conn, frame proto.Message) error {
	_, data, err := ws.Read(ctx)
	if err != nil {
		return problem.New(problem.Canceled, "", "the client disconnected: %w", err)
	}
	return Unmarshal(data, frame)
}
