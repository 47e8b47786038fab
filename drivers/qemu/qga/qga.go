// Package qga is a client for qemu-guest-agent, which it reaches through a QEMU socket.
//
// The only way to detect a running agent is to get a response, so every operation has a deadline.
// QEMU accepts one client at a time. A new connection skips an earlier client's unread responses
// by synchronizing with guest-sync-delimited.
package qga

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/sock"
)

// maxResponse limits the size of a response. The agent keeps up to 16 MiB of a command's output.
const maxResponse = 48 << 20

// ErrNoAgent means that no agent responded.
var ErrNoAgent = fmt.Errorf("qemu-guest-agent is %w in the guest", drivers.ErrUnresponsive)

// CommandNotFound is the Class of an Error for a command that the agent lacks or has disabled.
const CommandNotFound = "CommandNotFound"

// Error is an error response from the agent.
type Error struct {
	Command, Class, Reason string
}

func (e *Error) Error() string {
	return fmt.Sprintf("the guest agent rejected %s: %s", e.Command, e.Reason)
}

// Agent is a connection to a guest agent. It is not safe for concurrent use.
type Agent struct {
	conn net.Conn
	r    *bufio.Reader
}

// Dial connects to the agent through the socket called name in dir. It returns ErrNoAgent if there
// is no response before ctx expires, so ctx should have a timeout of a few seconds.
func Dial(ctx context.Context, dir, name string) (*Agent, error) {
	conn, err := sock.Dial(ctx, dir, name)
	if err != nil {
		return nil, err
	}
	a := &Agent{conn: conn, r: bufio.NewReader(conn)}
	if err := a.withContext(ctx, a.sync); err != nil {
		conn.Close()
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%w: %w", ErrNoAgent, ctx.Err())
		}
		return nil, fmt.Errorf("connecting to the guest agent: %w", err)
	}
	return a, nil
}

// Close closes the connection.
func (a *Agent) Close() { a.conn.Close() }

// withContext runs do, and interrupts its I/O when ctx is cancelled.
func (a *Agent) withContext(ctx context.Context, do func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = a.conn.SetDeadline(time.Unix(1, 0)) })
	err := do()
	if !stop() {
		// Keep the deadline: the stream cannot be resumed after a partial read.
		return ctx.Err()
	}
	return err
}

// delimiter precedes the response to guest-sync-delimited. It never occurs in JSON.
const delimiter = 0xff

func (a *Agent) sync() error {
	id := rand.Int32()
	line := fmt.Sprintf("\xff"+`{"execute": "guest-sync-delimited", "arguments": {"id": %d}}`+"\n", id)
	if _, err := io.WriteString(a.conn, line); err != nil {
		return err
	}
	for {
		b, err := a.r.ReadByte()
		if err != nil {
			return err
		}
		if b != delimiter {
			continue // left from an earlier connection
		}
		response, err := a.read()
		if err != nil {
			return err
		}
		var got int32
		if json.Unmarshal(response.Return, &got) == nil && got == id {
			return nil
		}
	}
}

type response struct {
	Return json.RawMessage `json:"return"`
	Error  *struct {
		Class string `json:"class"`
		Desc  string `json:"desc"`
	} `json:"error"`
}

func (a *Agent) read() (*response, error) {
	var line []byte
	for {
		part, err := a.r.ReadSlice('\n')
		line = append(line, part...)
		if len(line) > maxResponse {
			return nil, fmt.Errorf("the guest agent sent more than %d MiB", maxResponse>>20)
		}
		if err == nil {
			break
		}
		if !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
	}
	got := &response{}
	if err := json.Unmarshal(line, got); err != nil {
		return nil, fmt.Errorf("the guest agent sent invalid JSON: %.80q", line)
	}
	return got, nil
}

// Run executes a command. result may be nil.
func (a *Agent) Run(ctx context.Context, command string, args, result any) error {
	err := a.withContext(ctx, func() error {
		if err := a.send(command, args); err != nil {
			return err
		}
		got, err := a.read()
		if err != nil {
			return err
		}
		if got.Error != nil {
			return &Error{Command: command, Class: got.Error.Class, Reason: got.Error.Desc}
		}
		if result == nil {
			return nil
		}
		return json.Unmarshal(got.Return, result)
	})
	var agentErr *Error
	if err != nil && !errors.As(err, &agentErr) {
		return fmt.Errorf("guest agent command %s: %w", command, err)
	}
	return err
}

func (a *Agent) send(command string, args any) error {
	line, err := json.Marshal(struct {
		Execute   string `json:"execute"`
		Arguments any    `json:"arguments,omitempty"`
	}{command, args})
	if err != nil {
		return err
	}
	_, err = a.conn.Write(append(line, '\n'))
	return err
}
