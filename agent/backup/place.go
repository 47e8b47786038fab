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

// shelf is where one machine's backups lie in a place.
type shelf interface {
	// ids are those of whole backups, in any order.
	ids(ctx context.Context) ([]string, error)
	// size and open are about a file of a backup.
	size(ctx context.Context, id, file string) (uint64, error)
	open(ctx context.Context, id, file string) (io.ReadCloser, error)
	// local gives a file of a backup as one of this host; what must be fetched goes to temp.
	local(ctx context.Context, b *berthv1.Backup, file, temp string, tell Tell) (string, error)

	// lock keeps others of this host, and of those that share a directory, from writing.
	lock() (release func(), err error)
	// begin gives an empty directory. What it has is the backup when keep has returned.
	begin(ctx context.Context, id string) (dir string, err error)
	keep(ctx context.Context, b *berthv1.Backup, dir string, tell Tell) error
	// remove removes a backup: the manifest first.
	remove(ctx context.Context, b *berthv1.Backup) error
}

// place finds the place that is meant: only those that are configured can be.
func (k *Keeper) place(name string) (string, error) {
	if len(k.Places) == 0 {
		return "", problem.New(problem.Unsupported, "place", "the node has no place for backups").
			WithRemedy(`name directories or URLs in its agent's configuration: agent { backups = ["/srv/backups"] }`)
	}
	if name == "" {
		return k.Places[0], nil
	}
	same := func(p string) bool { return strings.TrimSuffix(p, "/") == strings.TrimSuffix(name, "/") }
	if i := slices.IndexFunc(k.Places, same); i >= 0 {
		return k.Places[i], nil
	}
	return "", problem.New(problem.Denied, "place", "%q is no place for backups of this node", name).
		WithRemedy("use %s, or name it in the agent's configuration (agent.backups)", strings.Join(k.names(), " or "))
}

// names are the places without passwords.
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

func isURL(place string) bool { return strings.Contains(place, "://") }

func (k *Keeper) shelf(name, machine string) (shelf, error) {
	place, err := k.place(name)
	if err != nil {
		return nil, err
	}
	parts := strings.Split(machine, "/")
	if len(parts) != 3 || slices.ContainsFunc(parts, func(p string) bool { return !plain(p) }) {
		return nil, problem.New(problem.Invalid, "machine", "%q is no machine", machine).WithRemedy("write namespace/job.group[0]/task")
	}
	if !isURL(place) {
		return &directory{root: filepath.Join(place, filepath.Join(parts...))}, nil
	}
	base, err := url.Parse(place)
	if err != nil {
		return nil, problem.New(problem.Invalid, "place", "the place is no URL")
	}
	client := &http.Client{Transport: k.Egress.Transport(), CheckRedirect: checkRedirect}
	return &website{base: base.JoinPath(escaped(parts)...), temp: k.Temp, client: client}, nil
}

func escaped(parts []string) []string {
	out := make([]string, len(parts))
	for i, p := range parts {
		out[i] = url.PathEscape(p)
	}
	return out
}

// plain says that a name is one of a file, not a way to elsewhere.
func plain(name string) bool {
	return name != "" && name[0] != '.' && !strings.ContainsAny(name, "/\\\x00") && path.Base(name) == name
}

// machines are those that have backups in a directory.
func (k *Keeper) machines(name string) ([]string, error) {
	place, err := k.place(name)
	if err != nil {
		return nil, err
	}
	if isURL(place) {
		return nil, problem.New(problem.Unsupported, "machine", "a web server does not list its machines").WithRemedy("name one")
	}
	found, err := filepath.Glob(filepath.Join(escapeGlob(place), "*", "*", "*"))
	var machines []string
	for _, f := range found {
		if rel, err := filepath.Rel(place, f); err == nil && plain(filepath.Base(rel)) {
			machines = append(machines, rel)
		}
	}
	return machines, err
}

func escapeGlob(text string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(text)
}
