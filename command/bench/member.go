package bench

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/berthd/berth/server"
)

// Member is a restarted server that runs in a separate process.
type Member struct {
	Servers, Nodes int // cluster size
	Dir            string
	Ports          []string // addresses that the server used before the restart
	Join           string   // gossip address of another server
	// Revision is the state revision to catch up to.
	Revision uint64
	// CPUProfile is the file for a CPU profile, or empty.
	CPUProfile string
	// Log receives the server's log. If it is nil, the log is discarded.
	Log slog.Handler
}

// Run serves until in is closed, and writes a line to out once it has caught up.
func (m Member) Run(ctx context.Context, in io.Reader, out io.Writer) (err error) {
	stopProfile, err := profile(m.CPUProfile, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopProfile()) }()
	server.TuneGC()
	plane := Plane{Servers: m.Servers, Nodes: m.Nodes, Log: m.Log}
	s, err := plane.newServer(m.Dir, m.Ports, m.Join)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, in) // until the parent exits
		cancel()
	}()
	go func() {
		for tick := time.NewTicker(time.Millisecond); s.Store().Revision() < m.Revision; {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
		fmt.Fprintln(out, "back")
	}()
	return s.Run(ctx)
}

// restart starts the stopped server i, and returns how long it takes to reach revision.
func (r *run) restart(ctx context.Context, i int, revision uint64) (time.Duration, error) {
	m := Member{Servers: r.plane.Servers, Nodes: r.plane.Nodes, Dir: r.dirOf(i), Ports: r.ports[i], Join: r.ports[(i+1)%len(r.ports)][gossipPort],
		Revision: revision, CPUProfile: withSuffix(r.plane.CPUProfile, ".restart"), Log: r.plane.Log}
	in, stdin := io.Pipe()
	stdout, out := io.Pipe()
	exited := make(chan error, 1)
	began := time.Now()
	go func() {
		err := r.runMember(ctx, m, in, out)
		_ = out.Close() // never fails
		exited <- err
	}()
	caughtUp := bufio.NewScanner(stdout).Scan()
	took := time.Since(began)
	_ = stdin.Close() // never fails
	if err := <-exited; err != nil || !caughtUp {
		return 0, errors.Join(errors.New("a restarted server exited before it caught up"), err, ctx.Err())
	}
	return took, nil
}

// runMember runs m. It uses a subprocess if the simulated agents also run in a subprocess.
func (r *run) runMember(ctx context.Context, m Member, in io.Reader, out io.Writer) error {
	if !r.plane.Apart {
		return m.Run(ctx, in, out)
	}
	cmd, err := benchCommand(ctx, "member", "-servers", fmt.Sprint(m.Servers), "-nodes", fmt.Sprint(m.Nodes), "-ports", strings.Join(m.Ports, ","),
		"-join", m.Join, "-revision", fmt.Sprint(m.Revision), "-cpuprofile="+m.CPUProfile, fmt.Sprint("-verbose=", m.Log != nil), m.Dir)
	if err != nil {
		return err
	}
	cmd.Stdin, cmd.Stdout = in, out
	return cmd.Run()
}
