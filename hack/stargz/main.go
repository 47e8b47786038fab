// Command stargz serves the snapshotter of the stargz-snapshotter project to containerd, for the test of lazy loading.
// The project's own daemon is not in Debian, and go install cannot build it.
package main

import (
	"context"
	"flag"
	"log"
	"net"

	snapshots "github.com/containerd/containerd/api/services/snapshots/v1"
	"github.com/containerd/containerd/v2/contrib/snapshotservice"
	"github.com/containerd/stargz-snapshotter/service"
	"google.golang.org/grpc"
)

func main() {
	root := flag.String("root", "", "directory of the snapshots")
	address := flag.String("address", "", "Unix socket to listen on")
	flag.Parse()
	snapshotter, err := service.NewStargzSnapshotterService(context.Background(), *root, &service.Config{})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("unix", *address)
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	snapshots.RegisterSnapshotsServer(server, snapshotservice.FromSnapshotter(snapshotter))
	log.Fatal(server.Serve(listener))
}
