// Command cmd serves the CSI plugin of package fileplugin at $CSI_ENDPOINT. Its argument is the
// directory for the volumes. It exits if a call violates the specification.
package main

import (
	"log"
	"net"
	"os"
	"strings"

	"github.com/berthd/berth/agent/internal/storage/csi/fileplugin"
)

//nolint:forbidigo // a command logs to its standard error
func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: CSI_ENDPOINT=unix://SOCKET plugin DIRECTORY")
	}
	socket := strings.TrimPrefix(os.Getenv("CSI_ENDPOINT"), "unix://")
	_ = os.Remove(socket) // left by an earlier run
	listener, err := net.Listen("unix", socket)
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(fileplugin.NewServer(fileplugin.Config{Dir: os.Args[1], Hang: "none", Violation: log.Fatalf}).Serve(listener))
}
