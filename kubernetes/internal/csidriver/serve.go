package csidriver

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// Serve serves the node service until ctx is cancelled, on a socket in the directory that the kubelet watches for plugins.
func (n *Node) Serve(ctx context.Context, dir string) error {
	path := filepath.Join(dir, Name+".sock")
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	os.Remove(path)
	listener, err := net.Listen("unix", path)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	server := grpc.NewServer()
	csi.RegisterIdentityServer(server, Identity{})
	csi.RegisterNodeServer(server, n)
	registration.RegisterRegistrationServer(server, registrar{path: path, fail: stop})
	context.AfterFunc(ctx, server.GracefulStop)
	if err := server.Serve(listener); err != nil {
		return err
	}
	return context.Cause(ctx)
}

type registrar struct {
	registration.UnimplementedRegistrationServer
	path string
	fail func(error)
}

func (r registrar) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: Name, Endpoint: r.path, SupportedVersions: []string{"1.0.0"}}, nil
}

// NotifyRegistrationStatus stops the plugin after a failure, because a new socket makes the kubelet try again.
func (r registrar) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	if !s.GetPluginRegistered() {
		r.fail(fmt.Errorf("the kubelet has refused the driver: %s", s.GetError()))
	}
	return &registration.RegistrationStatusResponse{}, nil
}
