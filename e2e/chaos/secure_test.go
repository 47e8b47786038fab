package chaos

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/berthd/berth/internal/security/pki"
)

func (c *cluster) configDir(name string) string { return filepath.Join(c.logs, name+".d") }

// enroll runs `berth cluster VERB` for a host and returns its output.
func (c *cluster) enroll(verb, name, dataDir string, args ...string) string {
	args = append([]string{"cluster", verb, "-name", name, "-config-dir", c.configDir(name), "-data-dir", dataDir}, args...)
	cmd := exec.CommandContext(c.t.Context(), os.Getenv("BERTH_BINARY"), args...)
	cmd.Env = []string{"BERTH_LOGIN_FILE=" + filepath.Join(c.configDir(name), "login.json")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("berth cluster %s: %v\n%s", verb, err, out)
	}
	return string(out)
}

// secure installs the same keys on all servers. It returns an agent's join token and an admin's
// credentials.
func (c *cluster) secure() (joinToken string, admin []grpc.DialOption) {
	first := c.servers[0]
	joinToken = regexp.MustCompile(`berthjoin\S+`).FindString(c.enroll("init", first.name, first.dir, "-bind", first.ip))
	for _, s := range c.servers[1:] {
		c.enroll("init", s.name, s.dir, "-bind", s.ip, "-keys", filepath.Join(first.dir, "keys", "server.json"))
	}
	data, err := os.ReadFile(filepath.Join(c.configDir(first.name), "login.json"))
	must(c.t, err)
	var saved login
	must(c.t, json.Unmarshal(data, &saved))
	creds, err := credentials.NewClientTLSFromFile(filepath.Join(c.configDir(first.name), "cluster-ca.pem"), pki.ServerName)
	must(c.t, err)
	return joinToken, []grpc.DialOption{grpc.WithTransportCredentials(creds), grpc.WithPerRPCCredentials(saved)}
}

type login struct {
	Token string `json:"token"`
}

func (l login) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + l.Token}, nil
}

func (login) RequireTransportSecurity() bool { return true }
