// Command traffic is the backend and the client of the load balancers' end-to-end tests. Neither hides a
// fault: the backend drops its requests when it is stopped, and the client never retries.
//
//	traffic serve                  listens on $BERTH_PORT_HTTP
//	traffic load ADDRESS CA_FILE   sends requests to ports 80 and 443 until SIGTERM
//
// The client prints each failure, its totals on SIGUSR1 and at the end, and exits with 1 after any failure.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// serviceTime keeps requests in flight at every moment.
	serviceTime = 50 * time.Millisecond
	timeout     = time.Minute
)

func main() {
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	switch args := os.Args[1:]; {
	case len(args) == 1 && args[0] == "serve":
		server := &http.Server{Addr: ":" + os.Getenv("BERTH_PORT_HTTP"), Handler: http.HandlerFunc(echo), ReadHeaderTimeout: timeout}
		log.Fatal(server.ListenAndServe())
	case len(args) == 3 && args[0] == "load":
		if err := load(args[1], args[2]); err != nil {
			log.Fatal(err)
		}
	default:
		log.Fatal("usage: traffic serve | traffic load ADDRESS CA_FILE")
	}
}

// echo responds with the request's query and body.
func echo(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	time.Sleep(serviceTime)
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("X-Version", os.Getenv("VERSION"))
	fmt.Fprintf(w, "%s%s", r.URL.RawQuery, body)
}

// load runs one client for each combination of scheme, method and connection reuse.
func load(address, caFile string) error {
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	progress := make(chan os.Signal, 1)
	signal.Notify(progress, syscall.SIGUSR1)

	var sent, failed atomic.Int64
	var clients sync.WaitGroup
	for _, config := range []*tls.Config{nil, {RootCAs: roots, MinVersion: tls.VersionTLS12}} {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			for _, keepAlive := range []bool{true, false} {
				c := &client{address: address, tls: config, method: method, keepAlive: keepAlive}
				clients.Go(func() {
					defer c.close()
					for ctx.Err() == nil {
						if err := c.request(strconv.FormatInt(sent.Add(1), 10)); err != nil {
							failed.Add(1)
							log.Printf("%s (TLS %t, keep-alive %t): %v", method, config != nil, keepAlive, err)
							c.close()
							time.Sleep(serviceTime)
						}
					}
				})
			}
		}
	}
	log.Print("started")
	report := func() { log.Printf("%d requests, %d failed", sent.Load(), failed.Load()) }
	go func() {
		for range progress {
			report()
		}
	}()
	clients.Wait()
	report()
	if failed.Load() > 0 {
		return fmt.Errorf("%d requests failed", failed.Load())
	}
	return nil
}

// client sends one request at a time. It avoids http.Transport, which retries on a closed connection.
type client struct {
	address   string
	tls       *tls.Config // nil: plain HTTP
	method    string
	keepAlive bool

	conn   net.Conn
	reader *bufio.Reader
}

func (c *client) connect() (err error) {
	var conn net.Conn
	dialer := &net.Dialer{Timeout: timeout}
	if c.tls == nil {
		conn, err = dialer.Dial("tcp", net.JoinHostPort(c.address, "80"))
	} else {
		conn, err = (&tls.Dialer{NetDialer: dialer, Config: c.tls}).Dial("tcp", net.JoinHostPort(c.address, "443"))
	}
	if err == nil {
		c.conn, c.reader = conn, bufio.NewReader(conn)
	}
	return err
}

func (c *client) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// request sends a request, and checks that the response echoes it.
func (c *client) request(id string) error {
	if c.conn == nil {
		if err := c.connect(); err != nil {
			return err
		}
	}
	body := ""
	if c.method == http.MethodPost {
		body = strings.Repeat(id, 500)
	}
	request, err := http.NewRequestWithContext(context.Background(), c.method, "http://"+c.address+"/?"+id, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Close = !c.keepAlive
	if err := c.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if err := request.Write(c.conn); err != nil {
		return err
	}
	response, err := http.ReadResponse(c.reader, request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	got, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK || string(got) != id+body {
		return fmt.Errorf("status %d, body %.60q", response.StatusCode, got)
	}
	if response.Close || request.Close {
		c.close()
	}
	return nil
}
