package haproxy

import (
	"context"
	"fmt"
	"strings"
)

// ServerStates returns the content for GatewayStateFile.
func (c Client) ServerStates(ctx context.Context) ([]byte, error) {
	answer, err := c.ask(ctx, AdminSocket, "show servers state")
	return []byte(answer + "\n"), err
}

// CloseRevoked closes the connections of earlier workers that the configuration no longer allows.
func (c Client) CloseRevoked(ctx context.Context, config *GatewayConfig) error {
	p, err := c.Processes(ctx)
	if err != nil || len(p.Workers) == 0 {
		return err
	}
	for _, pid := range p.Workers[1:] {
		sessions, err := c.ask(ctx, MasterSocket, fmt.Sprintf("@!%d show sess", pid))
		if err != nil {
			return err
		}
		for line := range strings.Lines(sessions) {
			if id, revoked := config.revokes(line); revoked {
				if _, err := c.ask(ctx, MasterSocket, fmt.Sprintf("@!%d shutdown session %s", pid, id)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// revokes parses a line of "show sess".
func (g *GatewayConfig) revokes(line string) (id string, revoked bool) {
	id, rest, _ := strings.Cut(line, ": ")
	var frontend, backend string
	for field := range strings.FieldsSeq(rest) {
		if name, ok := strings.CutPrefix(field, "fe="); ok {
			frontend = name
		} else if name, ok := strings.CutPrefix(field, "be="); ok {
			backend, _, _ = strings.Cut(name, ".")
		}
	}
	return id, strings.HasPrefix(backend, "export_") && !g.allowed[frontend+" "+backend] || strings.HasPrefix(backend, "import_") && !g.allowed[backend]
}
