package conductor

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/berthd/berth/agent/internal/metal/netboot"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/security/pki/certs"
	"github.com/berthd/berth/problem"
)

const (
	// requestTimeout bounds reading a request. Responses are unbounded, because images are large.
	requestTimeout = 30 * time.Second
	// maxConnections limits each TCP port of a network.
	maxConnections = 4096
)

// serve opens all ports of a network, or none, and serves them until ctx is cancelled.
func (c *Conductor) serve(ctx context.Context, wg *sync.WaitGroup, network *netboot.Network) error {
	server, err := c.gate.Listen(ctx, *network)
	if err != nil {
		return err
	}
	var plain, secure net.Listener
	if plain, err = server.ListenTCP(ctx, c.cfg.HTTPPort); err == nil {
		if secure, err = server.ListenTCP(ctx, c.cfg.HTTPSPort); err != nil {
			plain.Close()
		}
	}
	if err != nil {
		server.Close()
		return fmt.Errorf("serving netboot on %s: %w", network.Interface, err)
	}
	network.Address = server.Network.Address
	c.cfg.Log.Info("serving a provisioning network", "interface", network.Interface, "address", server.Network.Address, "proxy_dhcp", !network.First.IsValid() && !network.DisableDHCP)
	wg.Go(func() { server.Run(ctx) })
	wg.Go(func() { c.serveHTTP(ctx, plain, nil, c.bootHandler(server.Network)) })
	wg.Go(func() { c.serveHTTP(ctx, secure, c.tlsConfig(), c.media.with(c.endpoint.ramdiskHandler())) })
	return nil
}

// bootHandler serves the HTTP port.
func (c *Conductor) bootHandler(network *netboot.Network) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /boot/", c.gate.Handler(network))
	mux.HandleFunc(phoneHomePath+"{id}", c.endpoint.phoneHome)
	return c.media.with(mux)
}

// tlsConfig allows TLS 1.2 for BMCs that download virtual media. Ramdisks use TLS 1.3.
func (c *Conductor) tlsConfig() *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{c.certificate}, MinVersion: tls.VersionTLS12}
}

func (c *Conductor) serveHTTP(ctx context.Context, listener net.Listener, config *tls.Config, handler http.Handler) {
	if listener = netutil.LimitListener(listener, maxConnections); config != nil {
		listener = tls.NewListener(listener, config)
	}
	server := &http.Server{
		Handler: handler, ReadHeaderTimeout: requestTimeout, IdleTimeout: requestTimeout, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(c.cfg.Log.Handler(), slog.LevelDebug),
	}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(listener); ctx.Err() == nil {
		c.cfg.Log.Error("stopped serving a provisioning network", "address", listener.Addr(), "error", err)
	}
}

// loadCertificate returns the endpoint's self-signed certificate, and creates it on first use.
// Ramdisks pin its key, so they can continue after the conductor restarts.
func loadCertificate(path string) (tls.Certificate, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if data, err = newCertificate(); err == nil {
			err = atomicfile.Write(path, data, 0o600, atomicfile.SyncFile)
		}
	}
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("loading the conductor's key: %w", err)
	}
	certificate, err := tls.X509KeyPair(data, data)
	if err != nil {
		return certificate, problem.New(problem.Invalid, path, "the conductor's key is damaged: %w", err).WithRemedy("delete the file to create a new key")
	}
	return certificate, nil
}

func newCertificate() ([]byte, error) {
	key, err := certs.NewKey()
	if err != nil {
		return nil, err
	}
	certificate, err := certs.SelfSigned(key, "conductor")
	if err != nil {
		return nil, err
	}
	private, err := certs.KeyPEM(key)
	return append(certs.PEM(certificate.Leaf), private...), err
}
