// Command hello is the web service used by the examples. It listens on the port that Berth assigns
// and responds with the name of its instance. VERSION sets the version that it reports,
// BROKEN=true makes its health check fail, and FAILING=true all other requests. It finishes requests
// in flight before it exits.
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
	greeting := fmt.Sprintf("hello from %s on %s", os.Getenv("BERTH_ALLOC_NAME"), os.Getenv("BERTH_NODE_NAME"))
	if version := os.Getenv("VERSION"); version != "" {
		greeting += ", " + version
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		if os.Getenv("FAILING") == "true" {
			w.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprintln(w, greeting)
	})
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) {
		if os.Getenv("BROKEN") == "true" {
			http.Error(w, "broken", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	server := &http.Server{Addr: ":" + os.Getenv("BERTH_PORT_HTTP"), Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- server.ListenAndServe() }()
	log.Printf("%s, listening on %s", greeting, server.Addr)
	select {
	case err := <-done:
		log.Fatal(err)
	case <-ctx.Done():
	}
	shutdownCtx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	if err := server.Shutdown(shutdownCtx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		log.Print(err)
	}
}
