// Command hello is the web service used by the examples. It listens on the port that Berth assigns
// and responds with the name of its instance. VERSION sets the version that it reports, and
// BROKEN=true makes its health check fail. It finishes requests in flight before it exits.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// shutdownGrace is the time limit for requests in flight during shutdown.
const shutdownGrace = 3 * time.Second

func main() {
	who := fmt.Sprintf("hello from %s on %s", os.Getenv("BERTH_ALLOC_NAME"), os.Getenv("BERTH_NODE_NAME"))
	if version := os.Getenv("VERSION"); version != "" {
		who += ", " + version
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, who) })
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) {
		if os.Getenv("BROKEN") == "true" {
			http.Error(w, "broken", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	server := &http.Server{Addr: ":" + os.Getenv("BERTH_PORT_HTTP"), Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	told, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- server.ListenAndServe() }()
	log.Printf("%s, listening on %s", who, server.Addr)
	select {
	case err := <-ended:
		log.Fatal(err)
	case <-told.Done():
	}
	within, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	if err := server.Shutdown(within); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		log.Print(err)
	}
}
