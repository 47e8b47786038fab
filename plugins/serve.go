package plugins

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/hashicorp/go-hclog"
	goplugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"

	"github.com/berthd/berth/drivers"
)

// Serve is the main function of a driver plugin:
//
//	func main() { plugins.Serve(mydriver.New()) }
//
// It serves the driver until the agent terminates the plugin. If the program is run directly,
// Serve prints an explanation and exits with code 1. The driver's standard error goes to the
// agent's log while the agent is running; a plugin must not depend on it being read.
func Serve(d drivers.Driver) {
	// The plugin outlives the agent, so a write to the agent's closed pipe must not kill it.
	signal.Ignore(syscall.SIGPIPE, syscall.SIGHUP)
	goplugin.Serve(&goplugin.ServeConfig{
		HandshakeConfig:  handshake,
		VersionedPlugins: versions(&grpcPlugin{server: NewServer(d)}),
		GRPCServer: func(opts []grpc.ServerOption) *grpc.Server {
			return grpc.NewServer(append(opts, grpc.UnaryInterceptor(recoverUnary), grpc.StreamInterceptor(recoverStream))...)
		},
		Logger: hclog.New(&hclog.LoggerOptions{Level: hclog.Warn, Output: os.Stderr}),
	})
}
