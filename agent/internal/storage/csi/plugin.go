package csi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

// socketFile is the plugin's endpoint in its directory.
const socketFile = "csi.sock"

// plugin is a connection to a CSI plugin, with its capabilities.
type plugin struct {
	spec.ControllerClient
	spec.NodeClient
	identity   spec.IdentityClient
	controller []*spec.ControllerServiceCapability
	node       []*spec.NodeServiceCapability
}

func (p *plugin) controllerCan(t spec.ControllerServiceCapability_RPC_Type) bool {
	return slices.ContainsFunc(p.controller, func(c *spec.ControllerServiceCapability) bool { return c.GetRpc().GetType() == t })
}

func (p *plugin) nodeCan(t spec.NodeServiceCapability_RPC_Type) bool {
	return slices.ContainsFunc(p.node, func(c *spec.NodeServiceCapability) bool { return c.GetRpc().GetType() == t })
}

// withPlugin calls do with a new connection, so that a restarted plugin needs no recovery.
func (b *Backend) withPlugin(ctx context.Context, do func(*plugin) error) error {
	socket := filepath.Join(b.dir, socketFile)
	if _, err := os.Stat(socket); errors.Is(err, os.ErrNotExist) {
		return problem.New(problem.Unavailable, "csi.plugin", "the plugin has no socket at %s", socket).
			WithRemedy("run job %s on this node, with that endpoint", b.pool.Spec.GetCsi().GetPlugin())
	}
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithContextDialer(dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUnaryInterceptor(b.intercept))
	if err != nil {
		return err
	}
	defer conn.Close()
	p := &plugin{ControllerClient: spec.NewControllerClient(conn), NodeClient: spec.NewNodeClient(conn), identity: spec.NewIdentityClient(conn)}
	controller, err := p.ControllerGetCapabilities(ctx, &spec.ControllerGetCapabilitiesRequest{})
	if err != nil {
		return err
	}
	node, err := p.NodeGetCapabilities(ctx, &spec.NodeGetCapabilitiesRequest{})
	if err != nil {
		return err
	}
	p.controller, p.node = controller.GetCapabilities(), node.GetCapabilities()
	return do(p)
}

// kinds maps the status codes whose calls are not retried.
var kinds = map[codes.Code]problem.Kind{
	codes.NotFound: problem.NotFound, codes.InvalidArgument: problem.Invalid, codes.OutOfRange: problem.Invalid,
	codes.AlreadyExists: problem.Conflict, codes.Unimplemented: problem.Unsupported,
	codes.PermissionDenied: problem.Denied, codes.Unauthenticated: problem.Denied,
}

// intercept limits the duration of a call, and converts its error.
func (b *Backend) intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	callCtx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	err := invoke(callCtx, method, req, reply, conn, options...)
	s, call, name := status.Convert(err), filepath.Base(method), b.pool.Spec.GetCsi().GetPlugin()
	kind, ok := kinds[s.Code()]
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case s.Code() == codes.DeadlineExceeded:
		return problem.New(problem.Unavailable, "", "plugin %s did not answer %s within %s", name, call, b.Timeout).WithRemedy("check the logs of its job")
	case s.Code() == codes.Unavailable:
		return problem.New(problem.Unavailable, "", "plugin %s: %s: %.500s", name, call, s.Message()).WithRemedy("check that its job runs on this node")
	case s.Code() == codes.ResourceExhausted:
		return storage.Full(call + ": " + s.Message())
	case !ok:
		kind = problem.Unavailable
	}
	return problem.New(kind, "", "plugin %s: %s: %w", name, call, answer{s})
}

// answer is an error with which a running plugin has answered a call.
type answer struct{ status *status.Status }

func (a answer) Error() string { return fmt.Sprintf("%.500s", a.status.Message()) }

// codeOf returns the code of the answer in err, or codes.OK if it has none.
func codeOf(err error) codes.Code {
	var a answer
	if !errors.As(err, &a) {
		return codes.OK
	}
	return a.status.Code()
}

// refused reports whether a call has failed, and is known not to be in progress.
func refused(err error) bool { return codeOf(err) != codes.OK && codeOf(err) != codes.Aborted }
