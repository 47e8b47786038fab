// Package plugins runs drivers out of process, so that third parties can write them and their
// faults are contained. A plugin is an executable that calls Serve. The agent wraps it in a
// Plugin, which implements drivers.Driver.
//
// The protocol is gRPC (DriverService in driver.proto) on a Unix socket, with the handshake of
// hashicorp/go-plugin. NewServer exposes any driver as that service, Plugin is its client, and
// drivertest runs through both.
//
// # Process lifetime
//
// A plugin process outlives the agent, because some drivers hold their tasks in memory. A
// restarted agent finds the process through a file in its state directory and reattaches. If the
// plugin process dies, it is restarted with exponential backoff and recovers its tasks. Callers
// blocked in Wait are not affected.
package plugins

import (
	"context"
	"errors"

	goplugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// handshake distinguishes a plugin from an unrelated program.
var handshake = goplugin.HandshakeConfig{
	ProtocolVersion:  minProtocol,
	MagicCookieKey:   "BERTH_PLUGIN",
	MagicCookieValue: "driver",
}

// pluginName is the go-plugin name of the only service.
const pluginName = "driver"

// maxHandleState limits the handle state that the agent stores for a driver.
const maxHandleState = 64 << 10

// grpcPlugin implements go-plugin's interface: a server in the plugin, and a client in the agent.
type grpcPlugin struct {
	goplugin.NetRPCUnsupportedPlugin
	server berthv1.DriverServiceServer
}

var _ goplugin.GRPCPlugin = (*grpcPlugin)(nil)

// GRPCServer implements goplugin.GRPCPlugin.
func (w *grpcPlugin) GRPCServer(_ *goplugin.GRPCBroker, s *grpc.Server) error {
	if w.server == nil {
		return errors.New("no driver to serve")
	}
	berthv1.RegisterDriverServiceServer(s, w.server)
	return nil
}

// GRPCClient implements goplugin.GRPCPlugin. ctx is cancelled when the plugin process exits.
func (w *grpcPlugin) GRPCClient(ctx context.Context, _ *goplugin.GRPCBroker, conn *grpc.ClientConn) (any, error) {
	return &link{conn: conn, service: berthv1.NewDriverServiceClient(conn), exited: ctx.Done()}, nil
}

// link is a connection to a plugin's process.
type link struct {
	conn     *grpc.ClientConn
	service  berthv1.DriverServiceClient
	exited   <-chan struct{}
	protocol int // negotiated version
}
