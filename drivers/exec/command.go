package exec

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/problem"
)

// Exec implements drivers.Execer. The shim only starts the command. Its streams are pipes of this
// process, or a terminal that the command's stage opens inside the task and passes back.
func (d *Driver) Exec(ctx context.Context, id string, req *drivers.ExecRequest) (*drivers.Exit, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	if len(req.Command) == 0 || req.Command[0] == "" {
		return nil, problem.New(problem.Invalid, "command", "is missing")
	}
	order := shim.Request{
		Command: req.Command, Env: commandEnv(t.env, req), TTY: req.TTY, Rows: req.Size.Rows, Columns: req.Size.Columns,
	}
	content := order.Encode()
	if len(content) > shim.MaxOrder {
		return nil, problem.New(problem.Invalid, "command", "the command and its environment exceed %d KiB", shim.MaxOrder>>10)
	}
	s := &session{req: req}
	if req.TTY {
		err = s.openTerminal()
	} else {
		err = s.openPipes()
	}
	if err != nil {
		s.close()
		return nil, unavailable("creating the command's streams", err)
	}
	return s.run(ctx, t, content)
}

// commandEnv returns the task's environment with the request's overrides.
func commandEnv(task []string, req *drivers.ExecRequest) []string {
	env := map[string]string{}
	if req.TTY {
		env["TERM"] = "xterm"
	}
	for _, e := range task {
		k, v, _ := strings.Cut(e, "=")
		env[k] = v
	}
	for k, v := range req.Env {
		env[k] = v
	}
	return sorted(env)
}

// session holds a command's streams.
type session struct {
	req       *drivers.ExecRequest
	childEnds []*os.File // the command's ends
	stdin     *os.File
	out       []*os.File // output sources, ...
	to        []io.Writer
	socket    *net.UnixConn // receives the terminal; nil without a TTY

	ended atomic.Bool
	outs  sync.WaitGroup
}

func (s *session) openPipes() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	s.childEnds, s.stdin = append(s.childEnds, r), w
	for _, to := range []io.Writer{s.req.Stdout, s.req.Stderr} {
		r, w, err := os.Pipe()
		if err != nil {
			return err
		}
		s.childEnds, s.out, s.to = append(s.childEnds, w), append(s.out, r), append(s.to, to)
	}
	return nil
}

func (s *session) openTerminal() error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	ours := os.NewFile(uintptr(pair[0]), "terminal")
	defer ours.Close()
	s.childEnds = append(s.childEnds, os.NewFile(uintptr(pair[1]), "terminal"))
	conn, err := net.FileConn(ours)
	if err != nil {
		return err
	}
	s.socket = conn.(*net.UnixConn)
	return nil
}

func (s *session) close() {
	for _, f := range append(append(s.childEnds, s.out...), s.stdin) {
		if f != nil {
			f.Close()
		}
	}
	if s.socket != nil {
		s.socket.Close()
	}
}

// run sends the request and copies data until the command exits.
func (s *session) run(ctx context.Context, t *task, content []byte) (*drivers.Exit, error) {
	defer s.close()
	fds := make([]int, len(s.childEnds))
	for i, f := range s.childEnds {
		fds[i] = int(f.Fd())
	}
	type result struct {
		response []byte
		err      error
	}
	done := make(chan result, 1)
	go func() {
		response, err := t.dir.order(ctx, shim.OpExec, content, fds...)
		done <- result{response, err}
	}()
	stop := make(chan struct{})
	var helpers sync.WaitGroup
	if s.socket != nil {
		helpers.Go(func() { s.takeTerminal(stop) })
	} else {
		s.move(stop)
	}
	r := <-done
	close(stop)
	// Close our copies of the command's ends, which would keep the streams open.
	for _, f := range s.childEnds {
		f.Close()
	}
	if s.socket != nil {
		s.socket.Close()
	}
	helpers.Wait()
	s.drain()
	return s.exit(ctx, t, r.response, r.err)
}

func (s *session) exit(ctx context.Context, t *task, response []byte, err error) (*drivers.Exit, error) {
	var p *problem.Error
	switch {
	case err == nil && len(response) == 2:
		return &drivers.Exit{Code: int(response[0]), Signal: int(response[1]), At: time.Now()}, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.As(err, &p):
		return nil, err
	}
	if _, ok := t.dir.exit(); ok || !t.dir.alive() {
		return nil, problem.New(problem.NotFound, "task", "task %q has exited", t.id)
	}
	return nil, unavailable("running a command in the task", err)
}

// takeTerminal receives the terminal, then forwards data and size changes.
func (s *session) takeTerminal(stop chan struct{}) {
	b, oob := make([]byte, 1), make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := s.socket.ReadMsgUnix(b, oob)
	if err != nil || n == 0 {
		return // the shim's response carries the error
	}
	messages, err := unix.ParseSocketControlMessage(oob[:n])
	if err != nil || len(messages) == 0 {
		return
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) == 0 {
		return
	}
	unix.CloseOnExec(fds[0])
	_ = unix.SetNonblock(fds[0], true)
	master := os.NewFile(uintptr(fds[0]), "terminal")
	s.stdin, s.out, s.to = nil, []*os.File{master}, []io.Writer{s.req.Stdout}
	s.move(stop)
	s.resize(master, stop)
}

// move starts copying. An input copy that is blocked in the caller's reader outlives the command
// until that reader returns.
func (s *session) move(stop chan struct{}) {
	for i, from := range s.out {
		s.outs.Go(func() { s.copyOut(s.to[i], from) })
	}
	if s.stdin == nil && s.req.Stdin == nil {
		return // a terminal without input
	}
	if s.req.Stdin == nil {
		s.stdin.Close()
		return
	}
	to := s.stdin
	if to == nil {
		to = s.out[0]
	}
	terminal := s.stdin == nil
	go func() {
		_, _ = io.Copy(to, s.req.Stdin)
		if !terminal {
			to.Close()
			return
		}
		select {
		case <-stop:
		default:
			_, _ = to.Write([]byte{4}) // Ctrl-D signals EOF on a terminal
		}
	}()
}

func (s *session) resize(master *os.File, stop chan struct{}) {
	for {
		select {
		case size, ok := <-s.req.Resize:
			if !ok {
				<-stop
				return
			}
			if conn, err := master.SyscallConn(); err == nil {
				_ = conn.Control(func(fd uintptr) {
					_ = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Row: size.Rows, Col: size.Columns})
				})
			}
		case <-stop:
			return
		}
	}
}

// lingerTimeout is how long the output may be idle after the command has exited. A background
// process may still hold the stream open.
const lingerTimeout = 250 * time.Millisecond

func (s *session) copyOut(to io.Writer, from *os.File) {
	if to == nil {
		to = io.Discard
	}
	buf := make([]byte, 32<<10)
	for {
		if s.ended.Load() {
			_ = from.SetReadDeadline(time.Now().Add(lingerTimeout))
		}
		n, err := from.Read(buf)
		if n > 0 {
			if _, werr := to.Write(buf[:n]); werr != nil {
				to = io.Discard // the caller has disconnected; do not block the command
			}
		}
		if err != nil {
			return
		}
	}
}

// drain waits until an exited command's output has been copied.
func (s *session) drain() {
	s.ended.Store(true)
	for _, f := range s.out {
		_ = f.SetReadDeadline(time.Now().Add(lingerTimeout))
	}
	s.outs.Wait()
}
