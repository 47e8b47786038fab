package command

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/clienttls"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// devEnv returns an environment with ephemeral ports, and the directory for temporary files.
func devEnv(t *testing.T, more map[string]string) (getenv func(string) string, tmp string) {
	tmp = t.TempDir()
	t.Setenv("TMPDIR", tmp)
	env := map[string]string{"BERTH_PORTS_HTTP": "0", "BERTH_PORTS_GRPC": "0", "BERTH_PORTS_RAFT": "0", "BERTH_PORTS_GOSSIP": "0", "BERTH_AGENT_DRIVERS": "mock"}
	maps.Copy(env, more)
	return func(name string) string { return env[name] }, tmp
}

// certificates writes a self-signed server and client certificate, and returns the file names.
func certificates(t *testing.T) (ca, cert, key string) {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	write := func(name, kind string, der []byte) string {
		file := filepath.Join(dir, name)
		check(os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return file
	}
	signer, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, signer.Public(), signer)
	check(err)
	private, err := x509.MarshalPKCS8PrivateKey(signer)
	check(err)
	cert = write("cert.pem", "CERTIFICATE", der)
	return cert, cert, write("key.pem", "PRIVATE KEY", private)
}

// TestDevWithTLS checks that certificates enable TLS, and that a plaintext client gets a clear error.
func TestDevWithTLS(t *testing.T) {
	ca, cert, key := certificates(t)
	env := map[string]string{"BERTH_TLS_CA_FILE": ca, "BERTH_TLS_CERT_FILE": cert, "BERTH_TLS_KEY_FILE": key}
	runDev(t, env, func(address string) {
		config, err := clienttls.Load(ca, cert, key, "")
		if err != nil {
			t.Fatal(err)
		}
		c, err := client.New(client.Config{Address: address, TLS: config})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		waitForNode(t, c)
		plain, err := client.New(client.Config{Address: address})
		if err != nil {
			t.Fatal(err)
		}
		defer plain.Close()
		if _, err := plain.Nodes.ListNodes(t.Context(), &berthv1.ListNodesRequest{}); !problem.Is(err, problem.Unavailable) || !strings.Contains(err.Error(), "require TLS") {
			t.Errorf("a client without TLS: %v", err)
		}
	})
}

// TestDev starts a real server and agent and waits for the node to be ready.
func TestDev(t *testing.T) {
	runDev(t, nil, func(address string) {
		c, err := client.New(client.Config{Address: address})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		waitForNode(t, c)
	})
}

// runDev calls use while a dev agent runs, then checks that the agent exits cleanly and removes its
// data directory.
func runDev(t *testing.T, env map[string]string, use func(address string)) {
	t.Helper()
	getenv, tmp := devEnv(t, env)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	up := make(chan struct{})
	out, log := &watchedWriter{text: "Press Ctrl-C to stop", cancel: sync.OnceFunc(func() { close(up) })}, &watchedWriter{}
	ended := make(chan int, 1)
	go func() {
		ended <- Main(ctx, []string{"agent", "-dev", "-config", t.TempDir()}, Streams{In: strings.NewReader(""), Out: out, Err: log, Getenv: getenv, Environ: os.Environ}, allLinked...)
	}()
	select {
	case <-up:
	case code := <-ended:
		t.Fatalf("the agent exited with %d: %s", code, log.b.String())
	}
	use(regexp.MustCompile(`API +(\S+)`).FindStringSubmatch(out.String())[1])
	if dirs, _ := filepath.Glob(filepath.Join(tmp, "berth-dev-*")); len(dirs) != 1 {
		t.Errorf("temporary directories %q", dirs)
	}
	cancel()
	if code := <-ended; code != cli.ExitOK {
		t.Errorf("exit code %d\n%s", code, log)
	}
	if left, _ := filepath.Glob(filepath.Join(tmp, "*")); len(left) != 0 {
		t.Errorf("leftover files: %q", left)
	}
}

func waitForNode(t *testing.T, c *client.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		r, err := c.Nodes.ListNodes(ctx, &berthv1.ListNodesRequest{})
		if err != nil && !problem.Is(err, problem.Unavailable) {
			t.Fatal(err)
		}
		if n := r.GetNodes(); len(n) == 1 && n[0].GetStatus() == berthv1.Node_ready {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("the node does not become ready: %v, %v", r.GetNodes(), err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
