package client

import (
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"testing"

	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestTLSServerName(t *testing.T) {
	api := grpc.NewServer()
	berthv1.RegisterJobServiceServer(api, &fake{})
	server := httptest.NewUnstartedServer(api) // its certificate covers 127.0.0.1 and example.com
	server.EnableHTTP2 = true
	server.StartTLS()
	t.Cleanup(server.Close)
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	for name, valid := range map[string]bool{"": true, "example.com": true, "other.test": false} {
		c := dial(t, Config{Address: server.Listener.Addr().String(), RetryFor: -1, TLS: &tls.Config{RootCAs: roots, ServerName: name}})
		if _, err := c.Jobs.GetJob(t.Context(), &berthv1.GetJobRequest{Job: "web"}); (err == nil) != valid {
			t.Errorf("server name %q: got %v", name, err)
		}
	}
}
