//go:build linux

package tasktool

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"
)

// stopTimeout is how long an abandoned or idle session waits for its command to exit.
const stopTimeout = 5 * time.Second

// session is the main process of an interactive task.
type session struct {
	dir       string
	command   []string
	ephemeral bool
	children  *reaper

	stdout, stderr *output
	// used is set by input, and cleared by supervise.
	used atomic.Bool
	// changed wakes supervise when a client connects, disconnects or detaches.
	changed chan struct{}
	// finished is closed when the command has exited and its output is buffered.
	finished chan struct{}
	// stdinBytes counts the input that was passed to the command.
	stdinBytes atomic.Uint64
	// written is the content of StatusFile. Only supervise uses it.
	written *Status

	mu        sync.Mutex
	started   bool
	main      *process // nil until it has started, and if it could not
	end       End
	delivered bool // a client has received end
	clients   uint32
	abandoned time.Time // when the last client left
	attached  *attachment
	terminals map[ssh.Channel]bool // of SSH logins
}

// runSession returns the exit code of the command, or 0 if the session was idle.
func runSession(dir string, idleTimeout time.Duration, ephemeral bool, command []string) (int, error) {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	s := &session{
		dir: dir, command: command, ephemeral: ephemeral, children: newReaper(), stdout: newOutput(ephemeral), stderr: newOutput(ephemeral),
		changed: make(chan struct{}, 1), finished: make(chan struct{}), abandoned: time.Now(), terminals: map[ssh.Channel]bool{},
	}
	l, err := s.listen()
	if err != nil {
		return 0, fmt.Errorf("cannot start the session: %w", err)
	}
	if shell, _, err := resolve(nil); err == nil {
		_ = os.Setenv("SHELL", shell) // editors read it
	}
	if !ephemeral {
		s.startOnce(Attach{Term: "xterm-256color", Columns: 80, Rows: 24})
	}
	go s.serve(l)
	now := time.Now()
	return s.supervise(&idleness{timeout: idleTimeout, active: now, sampled: now, cpu: cpuTime()}, signals), nil
}

// listen creates the state directory, in which only the task's user can reach the socket.
func (s *session) listen() (net.Listener, error) {
	state := filepath.Join(s.dir, stateDir)
	if err := errors.Join(os.RemoveAll(state), os.Mkdir(state, 0o700), os.WriteFile(filepath.Join(s.dir, UsedFile), nil, 0o600)); err != nil {
		return nil, err
	}
	return net.Listen("unix", filepath.Join(s.dir, socketFile))
}

// startOnce starts the command for the first client, and returns its process. That is nil if it could not start.
func (s *session) startOnce(client Attach) *process {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started {
		return s.main
	}
	var size *Size
	env := os.Environ()
	if client.Term != "" {
		size, env = &Size{Columns: client.Columns, Rows: client.Rows}, setEnv(env, "TERM", client.Term)
	}
	p, err := s.children.start(s.command, env, size)
	s.started, s.main = true, p
	go func() {
		stdout, stderr := io.MultiWriter(s.stdout, ignoreErrors{os.Stdout}), io.MultiWriter(s.stderr, ignoreErrors{os.Stderr})
		if isShell(s.command) { // the readers of logs need not be allowed to see what a user does
			stdout, stderr = s.stdout, s.stderr
		}
		code := exitNotFound
		if err == nil {
			code = p.wait(stdout, stderr, false)
		} else {
			warn(err.Error())
			fmt.Fprintf(s.stderr, "%v\r\n", err)
		}
		s.update(func() { s.end.Code = uint32(code) })
		s.stdout.close()
		s.stderr.close()
		close(s.finished)
	}()
	return p
}

type ignoreErrors struct{ io.Writer }

func (w ignoreErrors) Write(b []byte) (int, error) {
	_, _ = w.Writer.Write(b)
	return len(b), nil
}

func setEnv(env []string, name, value string) []string {
	return append(slices.DeleteFunc(env, func(pair string) bool { return strings.HasPrefix(pair, name+"=") }), name+"="+value)
}

// update changes the state, and wakes supervise.
func (s *session) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// supervise returns the exit code once the session is over.
func (s *session) supervise(idle *idleness, signals <-chan os.Signal) int {
	samples, finished, touched := time.Tick(idle.interval()), s.finished, s.lastTouched()
	for {
		s.mu.Lock()
		clients, started, abandoned, end := s.clients, s.started, s.abandoned, s.end
		// The exit code waits for a client that is attached, or that an ephemeral session expects back.
		awaited := !s.delivered && (s.attached != nil || s.ephemeral && !end.Stopped)
		s.mu.Unlock()
		if finished == nil && !awaited || end.Stopped && !started {
			return int(end.Code)
		}
		status := idle.status()
		status.Clients = clients
		s.writeStatus(status)
		var expired <-chan time.Time
		if s.ephemeral && clients == 0 {
			expired = time.After(time.Until(abandoned.Add(Grace)))
		}
		select {
		case <-s.changed:
		case <-finished:
			finished = nil
		case sig := <-signals:
			s.forward(sig.(syscall.Signal))
		case <-expired:
			if finished == nil {
				return int(end.Code)
			}
			s.shutDown(fmt.Sprintf("Stopping the session, because it has had no client for %s.", Grace))
			return 128 + int(syscall.SIGHUP)
		case <-samples:
			before := touched
			touched = s.lastTouched()
			switch idle.observe(time.Now(), s.used.Swap(false) || !touched.Equal(before), cpuTime()) {
			case idleWarn:
				s.notify(fmt.Sprintf("This session is idle, and stops in %s unless you use it.", FormatDuration(idle.lead())))
			case idleStop:
				s.shutDown(fmt.Sprintf("Stopping the session, because it was idle for %s.", FormatDuration(idle.timeout)))
				return 0
			}
		}
	}
}

func (s *session) lastTouched() time.Time {
	info, err := os.Stat(filepath.Join(s.dir, UsedFile))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// writeStatus ignores errors, so that a full disk does not end the session.
func (s *session) writeStatus(status Status) {
	if s.written != nil && *s.written == status {
		return
	}
	file := filepath.Join(s.dir, StatusFile)
	if data, err := json.Marshal(status); err == nil && os.WriteFile(file+".new", data, 0o600) == nil && os.Rename(file+".new", file) == nil {
		s.written = &status
	}
}

// forward passes a signal to the command. SIGTERM reaches its whole group, and hangs up a shell, which ignores it.
func (s *session) forward(sig syscall.Signal) {
	s.update(func() {
		stop := sig == syscall.SIGTERM
		s.end.Stopped = s.end.Stopped || stop
		if s.main == nil {
			return
		}
		if s.main.signal(sig, stop); stop && isShell(s.command) {
			s.main.signal(syscall.SIGHUP, true)
		}
	})
}

// shutDown stops the command, and gives an attached client time to learn the reason. The task's other processes are
// killed when the session exits.
func (s *session) shutDown(reason string) {
	s.notify(reason)
	s.forward(syscall.SIGTERM)
	timeout, finished := time.After(stopTimeout), s.finished
	for {
		s.mu.Lock()
		done := !s.started || finished == nil && s.attached == nil
		s.mu.Unlock()
		if done {
			return
		}
		select {
		case <-finished:
			finished = nil
		case <-s.changed:
		case <-timeout:
			return
		}
	}
}

// notify shows a message in the task's log and on every terminal. A stalled client delays it by at most a second.
func (s *session) notify(message string) {
	warn("berth: " + message)
	var wg sync.WaitGroup
	s.mu.Lock()
	if a := s.attached; a != nil {
		wg.Go(func() { _, _ = a.channel.SendRequest(NoticeRequest, false, []byte(message)) })
	}
	for channel := range s.terminals {
		wg.Go(func() { fmt.Fprintf(channel.Stderr(), "\r\n\aberth: %s\r\n", message) })
	}
	s.mu.Unlock()
	sent := make(chan struct{})
	go func() {
		wg.Wait()
		close(sent)
	}()
	select {
	case <-sent:
	case <-time.After(time.Second):
	}
}
