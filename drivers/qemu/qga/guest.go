package qga

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
)

// Freeze flushes and freezes the guest's file systems, and returns how many it froze. The agent
// rejects most commands until Thaw.
func (a *Agent) Freeze(ctx context.Context) (n int, err error) {
	err = a.Run(ctx, "guest-fsfreeze-freeze", nil, &n)
	return n, err
}

// Thaw undoes Freeze. It succeeds if nothing is frozen.
func (a *Agent) Thaw(ctx context.Context) (n int, err error) {
	err = a.Run(ctx, "guest-fsfreeze-thaw", nil, &n)
	return n, err
}

// Frozen reports whether the file systems are frozen.
func (a *Agent) Frozen(ctx context.Context) (bool, error) {
	var status string
	err := a.Run(ctx, "guest-fsfreeze-status", nil, &status)
	return status == "frozen", err
}

// Shutdown shuts the guest down. The agent sends no response on success.
func (a *Agent) Shutdown(ctx context.Context) error {
	return a.withContext(ctx, func() error { return a.send("guest-shutdown", map[string]string{"mode": "powerdown"}) })
}

// About holds details reported by the guest. Unknown fields are empty.
type About struct {
	Hostname, OS string
	// Addresses excludes loopback and link-local addresses.
	Addresses []string
}

// About queries the guest's details, omitting those that its agent cannot provide.
func (a *Agent) About(ctx context.Context) (*About, error) {
	about := &About{}
	var host struct {
		Name string `json:"host-name"`
	}
	if a.Run(ctx, "guest-get-host-name", nil, &host) == nil {
		about.Hostname = host.Name
	}
	var system struct {
		Pretty  string `json:"pretty-name"`
		Name    string `json:"name"`
		Version string `json:"version"`
	}
	if a.Run(ctx, "guest-get-osinfo", nil, &system) == nil {
		about.OS = system.Pretty
		if about.OS == "" && system.Name != "" {
			about.OS = fmt.Sprintf("%s %s", system.Name, system.Version)
		}
	}
	var nics []struct {
		Addresses []struct {
			Address string `json:"ip-address"`
		} `json:"ip-addresses"`
	}
	if a.Run(ctx, "guest-network-get-interfaces", nil, &nics) == nil {
		for _, nic := range nics {
			for _, at := range nic.Addresses {
				ip, err := netip.ParseAddr(at.Address)
				if err == nil && !ip.IsLoopback() && !ip.IsLinkLocalUnicast() {
					about.Addresses = append(about.Addresses, ip.String())
				}
			}
		}
		slices.Sort(about.Addresses)
	}
	return about, ctx.Err()
}

// Command is a program to run in the guest. Its whole input is sent before it starts.
type Command struct {
	Args  []string
	Env   []string // "name=value"
	Input []byte
}

// Result is a command's exit status and output.
type Result struct {
	Code, Signal   int
	Stdout, Stderr []byte
	// Cut reports whether the agent truncated the output.
	Cut bool
}

// Poll is the interval for polling a command's status.
const Poll = 100 * time.Millisecond

// Start starts a program and returns its pid.
func (a *Agent) Start(ctx context.Context, c Command) (pid int, err error) {
	var started struct {
		PID int `json:"pid"`
	}
	args := map[string]any{"path": c.Args[0], "arg": c.Args[1:], "capture-output": true}
	if len(c.Env) > 0 {
		args["env"] = c.Env
	}
	if len(c.Input) > 0 {
		args["input-data"] = c.Input // as base64
	}
	err = a.Run(ctx, "guest-exec", args, &started)
	return started.PID, err
}

// Ended returns the result of a started program, or nil if it is still running.
func (a *Agent) Ended(ctx context.Context, pid int) (*Result, error) {
	var status struct {
		Exited bool   `json:"exited"`
		Code   int    `json:"exitcode"`
		Signal int    `json:"signal"`
		Out    []byte `json:"out-data"`
		Err    []byte `json:"err-data"`
		OutCut bool   `json:"out-truncated"`
		ErrCut bool   `json:"err-truncated"`
	}
	if err := a.Run(ctx, "guest-exec-status", map[string]int{"pid": pid}, &status); err != nil || !status.Exited {
		return nil, err
	}
	return &Result{
		Code: status.Code, Signal: status.Signal, Stdout: status.Out, Stderr: status.Err,
		Cut: status.OutCut || status.ErrCut,
	}, nil
}

// Wait waits for a started program to exit.
func (a *Agent) Wait(ctx context.Context, pid int) (*Result, error) {
	for {
		if result, err := a.Ended(ctx, pid); err != nil || result != nil {
			return result, err
		}
		if delay.Sleep(ctx, Poll) != nil {
			return nil, ctx.Err()
		}
	}
}

// killTree is a shell function that kills a process tree. The agent has no such command.
const killTree = `end() { for c in $(cat /proc/$1/task/*/children 2>/dev/null); do end $c; done; kill -KILL $1; }; end `

// Kill kills a started program and its descendants. The guest must have a shell.
func (a *Agent) Kill(ctx context.Context, pid int) error {
	killer, err := a.Start(ctx, Command{Args: []string{"/bin/sh", "-c", killTree + strconv.Itoa(pid)}})
	if err == nil {
		_, err = a.Wait(ctx, killer)
	}
	if err == nil {
		_, err = a.Wait(ctx, pid) // otherwise the agent keeps the result forever
	}
	return err
}
