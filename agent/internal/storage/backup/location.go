package backup

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// location reads the backups of one VM, at a backup target or at a node's destination.
type location interface {
	// ids lists the complete backups in any order.
	ids(ctx context.Context) ([]string, error)
	// size and open access a file of a backup.
	size(ctx context.Context, id, file string) (uint64, error)
	open(ctx context.Context, id, file string) (io.ReadCloser, error)
	// local returns a local path for a backup's file, downloading it to temp if necessary.
	local(ctx context.Context, b *berthv1.Backup, file, temp string, progress Tell) (string, error)
}

// resolveLocation resolves a backup location. Only configured locations are allowed.
func (k *Keeper) resolveLocation(name string) (string, error) {
	if len(k.Places) == 0 {
		return "", problem.New(problem.Unsupported, "place", "the node has no backup location").
			WithRemedy("to read the backups that an earlier release wrote to a directory or URL, list it in agent.backups in the agent's configuration")
	}
	if name == "" {
		return k.Places[0], nil
	}
	same := func(p string) bool { return strings.TrimSuffix(p, "/") == strings.TrimSuffix(name, "/") }
	if i := slices.IndexFunc(k.Places, same); i >= 0 {
		return k.Places[i], nil
	}
	return "", problem.New(problem.Denied, "place", "%q is not a backup location of this node", name).
		WithRemedy("use %s, or add it to agent.backups in the agent's configuration", strings.Join(k.names(), " or "))
}

// names returns the locations with passwords redacted.
func (k *Keeper) names() []string {
	var names []string
	for _, p := range k.Places {
		if u, err := url.Parse(p); err == nil && isURL(p) {
			p = u.Redacted()
		}
		names = append(names, p)
	}
	return names
}

// PlaceNamed returns the location whose URL has a name once its password is redacted, or else name.
func (k *Keeper) PlaceNamed(name string) string {
	for i, redacted := range k.names() {
		if strings.TrimSuffix(redacted, "/") == strings.TrimSuffix(name, "/") {
			return k.Places[i]
		}
	}
	return name
}

func isURL(place string) bool { return strings.Contains(place, "://") }

// splitVMName returns the elements of "namespace/job.group[0]/task".
func splitVMName(machine string) ([]string, error) {
	parts := strings.Split(machine, "/")
	if len(parts) != 3 || slices.ContainsFunc(parts, func(p string) bool { return !isPathElement(p) }) {
		return nil, problem.New(problem.Invalid, "machine", "invalid VM name %q", machine).WithRemedy("use namespace/job.group[0]/task")
	}
	return parts, nil
}

func (k *Keeper) location(name, machine string) (location, error) {
	if k.target != nil {
		return k.targetLocation(machine)
	}
	place, err := k.resolveLocation(name)
	if err != nil {
		return nil, err
	}
	parts, err := splitVMName(machine)
	if err != nil {
		return nil, err
	}
	if !isURL(place) {
		return &directory{root: filepath.Join(place, filepath.Join(parts...))}, nil
	}
	base, err := url.Parse(place)
	if err != nil {
		return nil, problem.New(problem.Invalid, "place", "the backup location is not a valid URL")
	}
	client := &http.Client{Transport: k.Egress.Transport()}
	return &httpLocation{base: base.JoinPath(escapePathElements(parts)...), client: client}, nil
}

func escapePathElements(parts []string) []string {
	out := make([]string, len(parts))
	for i, p := range parts {
		out[i] = url.PathEscape(p)
	}
	return out
}

// isPathElement reports whether name is a single path element.
func isPathElement(name string) bool {
	return name != "" && name[0] != '.' && !strings.ContainsAny(name, "/\\\x00") && path.Base(name) == name
}

// listVMs lists the VMs that have backups in a directory.
func (k *Keeper) listVMs(name string) ([]string, error) {
	place, err := k.resolveLocation(name)
	if err != nil {
		return nil, err
	}
	if isURL(place) {
		return nil, problem.New(problem.Unsupported, "machine", "cannot list the VMs of an HTTP backup location").WithRemedy("specify a VM")
	}
	found, err := filepath.Glob(filepath.Join(escapeGlob(place), "*", "*", "*"))
	var machines []string
	for _, f := range found {
		if rel, err := filepath.Rel(place, f); err == nil && isPathElement(filepath.Base(rel)) {
			machines = append(machines, rel)
		}
	}
	return machines, err
}

func escapeGlob(text string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(text)
}
