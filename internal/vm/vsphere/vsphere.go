// Package vsphere is the vSphere reader of berth-tools. It reads an inventory and exports disks through govmomi. Its only
// change to a source is the shutdown of a guest. Package vmdef defines its protocol.
package vsphere

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/vmware/govmomi/session"
	"github.com/vmware/govmomi/vim25"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/problem"
)

// callTimeout limits the calls that transfer no disk.
const callTimeout = 2 * time.Minute

// Helper is the process vmdef.VSphereReader.
var Helper = reexec.Named(vmdef.VSphereReader, answer)

// answer serves the request on standard input, and returns the exit code.
func answer() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var q vmdef.VSphereRequest
	err := json.NewDecoder(os.Stdin).Decode(&q)
	if err == nil {
		err = serve(ctx, &q)
	}
	if err == nil {
		return 0
	}
	p := problem.From(err)
	if _, ok := errors.AsType[net.Error](err); ok && p.Kind == problem.Internal {
		p.Kind = problem.Unavailable
	}
	_ = json.NewEncoder(os.Stderr).Encode(vmdef.VSphereError{Kind: p.Kind, Reason: p.Reason, Remedy: p.Remedy})
	return 1
}

func invalid(format string, args ...any) *problem.Error {
	return problem.New(problem.Invalid, "", format, args...)
}

// connection is a session with vCenter or ESXi.
type connection struct {
	*vim25.Client
	sessions *session.Manager
	// host is as in the user's URL.
	host string
}

func serve(ctx context.Context, q *vmdef.VSphereRequest) error {
	u, err := url.Parse(q.URL)
	if err != nil || u.Host == "" || strings.Trim(u.Path, "/") == "" {
		return invalid("invalid vSphere URL").WithRemedy("use vsphere://HOST/DATACENTER/VM, or name a folder instead of the VM")
	}
	c, err := connect(ctx, u, q.Thumbprint)
	if err != nil {
		return err
	}
	defer cleanUp(ctx, c.sessions.Logout)
	vm := types.ManagedObjectReference{Type: "VirtualMachine", Value: q.ID}
	switch q.Action {
	case vmdef.VSphereShutdown:
		return c.shutdown(ctx, vm)
	case vmdef.VSphereExport:
		var pipes []*os.File
		for i, label := range q.Disks {
			pipes = append(pipes, os.NewFile(uintptr(3+i), label))
		}
		return c.export(ctx, vm, q.Disks, pipes)
	}
	vms, err := c.list(ctx, strings.Trim(u.Path, "/"))
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(vms)
}

// cleanUp releases something on the server, also after an interrupt. The server's timeouts cover a failure.
func cleanUp(ctx context.Context, release func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	_ = release(ctx)
}

func connect(ctx context.Context, u *url.URL, thumbprint string) (*connection, error) {
	user, password := cmp.Or(u.User.Username(), os.Getenv("VSPHERE_USER")), os.Getenv("VSPHERE_PASSWORD")
	if _, inURL := u.User.Password(); inURL || user == "" || password == "" {
		return nil, invalid("vSphere needs a user, and a password that is not in the URL").WithRemedy("set VSPHERE_USER and VSPHERE_PASSWORD")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	transport := soap.NewClient(&url.URL{Scheme: "https", Host: u.Host, Path: vim25.Path}, false)
	transport.SetThumbprint(u.Host, strings.ToUpper(thumbprint))
	client, err := vim25.NewClient(ctx, transport)
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return nil, invalid("the certificate of %s is not trusted", u.Host).
			WithRemedy("if vSphere shows the same SHA-256 thumbprint, add -thumbprint %s", soap.ThumbprintSHA256(untrusted.UnverifiedCertificates[0]))
	} else if err != nil {
		return nil, problem.New(problem.Unavailable, "", "cannot connect to vSphere: %s", err)
	}
	c := &connection{client, session.NewManager(client), u.Host}
	if err := c.sessions.Login(ctx, url.UserPassword(user, password)); err != nil {
		return nil, invalid("cannot log in to %s as %s: %s", u.Host, user, err)
	}
	return c, nil
}
