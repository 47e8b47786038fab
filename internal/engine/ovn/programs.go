// Package ovn runs and controls the programs of OVN and Open vSwitch. Servers use it for the
// databases, agents for the local switch, and `berth doctor` to check both.
//
// A daemon is detached from the process that starts it, and is identified by the lock on its PID
// file. It therefore outlives Berth, and the next Berth process supervises it again.
package ovn

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/problem"
)

// commandTimeout limits a command whose context has no deadline.
const commandTimeout = 30 * time.Second

// Role is the set of programs that one kind of host needs.
type Role struct {
	Programs []string
	// Component provides them.
	Component distro.Component
}

// The roles of servers and nodes.
var (
	Central = Role{[]string{"ovsdb-server", "ovsdb-tool", "ovsdb-client", "ovn-northd", "ovn-nbctl", "ovn-sbctl"}, distro.OVNCentral}
	Host    = Role{[]string{"ovsdb-server", "ovsdb-tool", "ovs-vsctl", "ovs-vswitchd", "ovn-controller"}, distro.OVNHost}
)

// Check returns an error that names the packages to install if a program is missing.
func (r Role) Check() error {
	for _, program := range r.Programs {
		if Path(program) == "" {
			return fmt.Errorf("%s is not installed; %s", program, distro.Remedy(r.Component))
		}
	}
	return nil
}

// Path returns the absolute path of a program, or "". A service's PATH may lack the sbin directories.
func Path(program string) string {
	for _, dir := range []string{"", "/usr/sbin/", "/usr/local/sbin/", "/usr/lib/openvswitch-switch/"} {
		if path, err := exec.LookPath(dir + program); err == nil {
			return path
		}
	}
	return ""
}

// The schema files, relative to the directory "share".
const (
	NorthboundSchema = "ovn/ovn-nb.ovsschema"
	SouthboundSchema = "ovn/ovn-sb.ovsschema"
	SwitchSchema     = "openvswitch/vswitch.ovsschema"
)

// Schema returns the path of a schema file, which is installed under the same prefix as the programs.
func Schema(name string) string {
	for _, program := range []string{"ovsdb-tool", "ovn-northd"} {
		path := filepath.Join(filepath.Dir(Path(program)), "..", "share", name)
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return filepath.Join("/usr/share", name)
}

// Run runs a program and returns its standard output. dir holds the sockets of the daemons.
func Run(ctx context.Context, dir, program string, args ...string) (string, error) {
	return run(ctx, nil, directories(dir, dir), program, args...)
}

// RunWithInput is like Run, and connects stdin to the program's standard input.
func RunWithInput(ctx context.Context, stdin io.Reader, dir, program string, args ...string) (string, error) {
	return run(ctx, stdin, directories(dir, dir), program, args...)
}

// directories returns the environment that keeps a program out of the host's default directories.
func directories(ovs, ovn string) (env []string) {
	for _, name := range []string{"RUNDIR", "LOGDIR", "DBDIR", "SYSCONFDIR"} {
		env = append(env, "OVS_"+name+"="+ovs, "OVN_"+name+"="+ovn)
	}
	return env
}

func run(ctx context.Context, stdin io.Reader, env []string, program string, args ...string) (string, error) {
	path := Path(program)
	if path == "" {
		return "", problem.New(problem.Unavailable, "", "%s is not installed", program)
	}
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, commandTimeout)
		defer cancel()
	}
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = append(slices.DeleteFunc(os.Environ(), isBerthSetting), env...)
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = "/", stdin, &stdout, &stderr, time.Second
	if err := cmd.Run(); err != nil {
		lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
		return "", fmt.Errorf("%s: %w", cmp.Or(lines[len(lines)-1], program), cmp.Or(ctx.Err(), err))
	}
	return strings.TrimSpace(stdout.String()), nil
}

func isBerthSetting(variable string) bool {
	return strings.HasPrefix(variable, "BERTH_") || strings.HasPrefix(variable, "NOTIFY_SOCKET=")
}

// PrepareDatabase creates or upgrades the file of a standalone database that is not in use. It
// replaces a file that cannot be read.
func PrepareDatabase(ctx context.Context, file, schema string) error {
	dir := filepath.Dir(file)
	outdated, err := Run(ctx, dir, "ovsdb-tool", "needs-conversion", file, schema)
	if err == nil && outdated == "yes" {
		_, err = Run(ctx, dir, "ovsdb-tool", "convert", file, schema)
	}
	if err == nil || !Failed(err) {
		return err
	}
	_ = os.Rename(file, file+".corrupt")
	_, err = Run(ctx, dir, "ovsdb-tool", "create", file, schema)
	return err
}

// Failed reports whether err means that a program ran to completion and reported a failure.
func Failed(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && exit.Exited()
}
