//go:build linux

package tasktool

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
)

// login is a session channel of RFC 4254: a shell, a command or SFTP, in addition to the session's own command.
type login struct {
	*session
	conn    ssh.Conn
	channel ssh.Channel
	env     []string
	size    *Size // nil without a terminal
	agent   net.Listener
	running bool
	process *process
}

func (s *session) login(conn ssh.Conn, request ssh.NewChannel) {
	channel, requests, err := request.Accept()
	if err != nil {
		return
	}
	s.used.Store(true)
	l := &login{session: s, conn: conn, channel: channel, env: os.Environ()}
	for r := range requests {
		run, ok := l.handle(r)
		if _ = r.Reply(ok, nil); run != nil {
			l.running = true
			go l.finish(run)
		}
	}
	s.update(func() { delete(s.terminals, channel) })
	if l.process != nil {
		l.process.close() // as with sshd, a process that ignores the hangup keeps running
	}
	if l.agent != nil {
		_ = l.agent.Close()
	}
}

// handle reports whether it accepts a request. If the request starts a program, run waits for its exit code.
func (l *login) handle(r *ssh.Request) (run func() int, ok bool) {
	parse := func(payload any) bool { return ssh.Unmarshal(r.Payload, payload) == nil }
	var text struct{ Value string }
	var variable struct{ Name, Value string }
	var size Size
	var terminal struct {
		Term          string
		Columns, Rows uint32
		Rest          []byte `ssh:"rest"`
	}
	switch {
	case r.Type == ResizeRequest && l.process != nil && parse(&size):
		l.process.resize(size)
	case l.running:
		return nil, false
	case r.Type == "env" && parse(&variable):
		l.env = setEnv(l.env, variable.Name, variable.Value)
	case r.Type == "pty-req" && parse(&terminal):
		l.env, l.size = setEnv(l.env, "TERM", terminal.Term), &Size{Columns: terminal.Columns, Rows: terminal.Rows}
		l.update(func() { l.terminals[l.channel] = true })
	case r.Type == "auth-agent-req@openssh.com" && l.agent == nil:
		return nil, l.forwardAgent()
	case r.Type == "shell":
		return l.start(DefaultShell), true
	case r.Type == "exec" && parse(&text):
		return l.start(DefaultShell, "-c", text.Value), true
	case r.Type == "subsystem" && parse(&text) && text.Value == "sftp":
		return l.serveFiles, true
	default:
		return nil, false
	}
	return nil, true
}

func (l *login) finish(run func() int) {
	code := run()
	_ = l.channel.CloseWrite()
	_, _ = l.channel.SendRequest("exit-status", false, ssh.Marshal(struct{ Code uint32 }{uint32(code)}))
	_ = l.channel.Close()
}

func (l *login) start(command ...string) (run func() int) {
	p, err := l.children.start(command, l.env, l.size)
	if err != nil {
		return func() int {
			fmt.Fprintf(l.channel.Stderr(), "%v\r\n", err)
			return exitNotFound
		}
	}
	l.process = p
	go func() {
		if _, _ = io.Copy(p.stdin, activeReader{l.channel, &l.used}); !p.onTerminal() {
			_ = p.stdin.Close()
		}
	}()
	return func() int { return p.wait(l.channel, l.channel.Stderr(), !p.onTerminal()) }
}

func (l *login) serveFiles() int {
	server, err := sftp.NewServer(struct {
		io.Reader
		io.Writer
		io.Closer
	}{activeReader{l.channel, &l.used}, l.channel, l.channel})
	if err != nil || server.Serve() != nil {
		return exitFailure
	}
	return 0
}

// forwardAgent serves ssh -A.
func (l *login) forwardAgent() bool {
	socket := filepath.Join(l.dir, stateDir, "agent-"+rand.Text()[:8])
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return false
	}
	l.agent, l.env = listener, setEnv(l.env, "SSH_AUTH_SOCK", socket)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				if channel, requests, err := l.conn.OpenChannel("auth-agent@openssh.com", nil); err == nil {
					l.splice(conn, channel, requests)
				}
			}()
		}
	}()
	return true
}
