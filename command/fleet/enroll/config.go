package enroll

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
)

const header = "# Written by `berth cluster init` or `berth cluster join`. You may edit this file.\n\n"

// ConfigFile returns the path of the generated configuration.
func (h *Host) ConfigFile() string { return filepath.Join(h.ConfigDir, h.Role+"-cluster.hcl") }

// writeConfig adds the settings to ConfigFile and preserves the rest of it.
func (h *Host) writeConfig() error {
	text, err := os.ReadFile(h.ConfigFile())
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte(header)
	} else if err != nil {
		return err
	}
	file, diagnostics := hclwrite.ParseConfig(text, h.ConfigFile(), hcl.InitialPos)
	if diagnostics.HasErrors() {
		return diagnostics
	}
	paths := slices.Sorted(maps.Keys(h.settings))
	slices.SortStableFunc(paths, func(a, b string) int { return strings.Count(a, ".") - strings.Count(b, ".") })
	for _, path := range paths {
		body, name := file.Body(), path
		if kind, rest, nested := strings.Cut(path, "."); nested {
			block := body.FirstMatchingBlock(kind, nil)
			if block == nil {
				body.AppendNewline()
				block = body.AppendNewBlock(kind, nil)
			}
			body, name = block.Body(), rest
		}
		body.SetAttributeValue(name, h.value(path))
	}
	return writePublic(h.ConfigFile(), file.Bytes())
}

func (h *Host) value(path string) cty.Value {
	switch path {
	case "server.bootstrap_expect":
		return cty.NumberIntVal(int64(h.Config.Server.BootstrapExpect))
	case "server.join", "server.certificate_hosts", "agent.servers":
		var items []cty.Value
		for _, item := range strings.Fields(strings.ReplaceAll(h.settings[path], ",", " ")) {
			items = append(items, cty.StringVal(item))
		}
		return cty.TupleVal(items)
	}
	return cty.StringVal(h.settings[path])
}

// CAFile returns the path of the CA certificate for curl and browsers.
func (h *Host) CAFile() string { return filepath.Join(h.ConfigDir, "cluster-ca.pem") }

// SaveServer is like Save, and also writes CAFile. It writes nothing if the cluster's key service fails.
func (h *Host) SaveServer(ctx context.Context, keys *pki.ServerKeys) error {
	file, err := keys.File(ctx)
	if err != nil {
		return problem.New(problem.Conflict, h.KeysFile(), "cannot wrap the server keys: %w", err).
			WithRemedy("give this host access to the cluster's key service, and run the command again")
	}
	if err := writePublic(h.CAFile(), keys.CA().PEM()); err != nil {
		return err
	}
	return h.Save(file)
}

func writePublic(path string, data []byte) error {
	return atomicfile.Write(path, data, 0o644, atomicfile.SyncDir)
}
