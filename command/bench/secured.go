package bench

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/pki"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
)

const credentialTTL = 24 * time.Hour

// keysFile returns the path of a secured run's keys, which all processes of the run share.
func keysFile(runDir string) string { return filepath.Join(runDir, "keys.json") }

// loadKeys returns the keys of a secured run, or nil for an unsecured run.
func loadKeys(runDir string) (*pki.ServerKeys, error) {
	if _, err := os.Stat(keysFile(runDir)); runDir == "" || os.IsNotExist(err) {
		return nil, nil
	}
	return pki.LoadServerKeys(keysFile(runDir))
}

// createCredentials sets the API client's dial options, and creates the keys of a secured run.
func (r *run) createCredentials() error {
	r.dialOptions = []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	if !r.plane.Secured {
		return nil
	}
	keys, err := pki.NewServerKeys(nil)
	if err != nil {
		return err
	}
	token, err := identity.IssueAdminToken(r.dirOf(0), credentialTTL)
	if err != nil {
		return err
	}
	r.dialOptions = []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(keys.ClientTLS())), grpc.WithPerRPCCredentials(bearer(token))}
	return pki.WriteFile(keysFile(r.dir), keys.Export())
}

// importToken makes the first server import the admin token, before any other server gets a
// request with that token.
func (r *run) importToken(ctx context.Context) error {
	conn, err := r.conn(r.addresses[0])
	if err == nil && r.plane.Secured {
		_, err = berthv1.NewAuthServiceClient(conn).GetCaller(ctx, &berthv1.GetCallerRequest{})
	}
	return err
}

type bearer string

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (bearer) RequireTransportSecurity() bool { return true }

// secure turns on mTLS, access control and the audit log if the server belongs to a secured run.
func secure(cfg *server.Config) (err error) {
	dir := cfg.Consensus.DataDir
	if cfg.Keys, err = loadKeys(filepath.Dir(dir)); cfg.Keys == nil {
		return err
	}
	audit, err := os.Create(dir + ".audit") // closed when the server is garbage-collected
	cfg.Auth = server.AuthConfig{Mode: server.AuthEnforce, Dir: dir, Audit: audit}
	return err
}

// nodeCredentials issues a node's certificate, or returns plaintext credentials if keys is nil.
func nodeCredentials(keys *pki.ServerKeys, node *berthv1.Node) (credentials.TransportCredentials, error) {
	if keys == nil {
		return insecure.NewCredentials(), nil
	}
	record := &berthv1.NodeCertificate{NodeId: node.GetId(), NodeName: node.GetName(), JoinTime: timestamppb.Now(), ExpireTime: timestamppb.New(time.Now().Add(credentialTTL))}
	nodeKeys, err := pki.RequestNodeKeys(func(csr []byte) (*berthv1.IssuedCertificate, error) { return keys.CA().IssueNode(record, csr) })
	if err != nil {
		return nil, err
	}
	return credentials.NewTLS(nodeKeys.ClientTLS()), nil
}

// SecurityCost compares a secured control plane with an unsecured one. A certificate identifies
// one node, so secured agents cannot share connections as simulated agents otherwise do. The
// Unsecured run also has one connection per node, which separates the cost of connections from the
// cost of security.
type SecurityCost struct {
	Shared    *Result `json:"unsecured_shared_connections"`
	Unsecured *Result `json:"unsecured"`
	Secured   *Result `json:"secured"`
}

// CompareSecured runs the benchmark once for each field of SecurityCost.
func (p Plane) CompareSecured(ctx context.Context) (c SecurityCost, err error) {
	p.Secured = false
	if c.Shared, err = p.Run(ctx); err != nil {
		return c, err
	}
	p.ownConns = true
	if c.Unsecured, err = p.Run(ctx); err != nil {
		return c, err
	}
	p.Secured = true
	c.Secured, err = p.Run(ctx)
	return c, err
}

// String returns a table of the three runs and the ratios between them.
func (c SecurityCost) String() string {
	row := func(name string, r *Result) string {
		return fmt.Sprintf("%-32s %10.0f %14.0f %17.0f\n", name, r.AllocsPerSecond, r.AllocsPerCPUSecond, float64(r.Allocs)/r.SettledSeconds)
	}
	ratio := func(name string, base *Result) string {
		return fmt.Sprintf("%-32s %9.2fx %13.2fx %16.2fx\n", name, c.Secured.AllocsPerSecond/base.AllocsPerSecond,
			c.Secured.AllocsPerCPUSecond/base.AllocsPerCPUSecond, base.SettledSeconds/c.Secured.SettledSeconds)
	}
	return fmt.Sprintf("%-32s %10s %14s %17s\n", "allocations", "durable/s", "durable/CPU s", "running/s") +
		row("unsecured, shared connections", c.Shared) + row("unsecured, connection per node", c.Unsecured) + row("secured, connection per node", c.Secured) +
		ratio("secured / connection per node", c.Unsecured) + ratio("secured / shared connections", c.Shared)
}
