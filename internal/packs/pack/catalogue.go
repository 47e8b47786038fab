package pack

import (
	"embed"
	"io/fs"
	"slices"
	"strings"

	"github.com/berthd/berth/packaging/prometheus"
	"github.com/berthd/berth/problem"
)

//go:embed all:catalogue starter
var embedded embed.FS

// Catalogue returns the names of the built-in packs.
func Catalogue() (names []string) {
	entries, _ := embedded.ReadDir("catalogue") // it is embedded
	for _, e := range entries {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names
}

// Builtin returns a pack of the catalogue.
func Builtin(name string) (*Pack, error) {
	if !slices.Contains(Catalogue(), name) {
		return nil, problem.New(problem.NotFound, "", "the catalogue has no pack %.80q", name).
			WithRemedy("use one of %s, or a path that contains a slash", strings.Join(Catalogue(), ", "))
	}
	p, err := loadEmbedded("catalogue/" + name)
	if err == nil && name == "monitoring" { // the Debian package installs the same file
		p.files["files/alerts.yml"] = prometheus.Alerts
	}
	return p, err
}

// Starter returns a small pack with the given name, for `berth pack init`.
func Starter(name string) (*Pack, error) {
	if err := CheckName(name); err != nil {
		return nil, err
	}
	p, err := loadEmbedded("starter")
	if err != nil {
		return nil, err
	}
	for file, data := range p.files {
		p.files[file] = []byte(strings.ReplaceAll(string(data), "starter", name))
	}
	return p, nil
}

func loadEmbedded(dir string) (*Pack, error) {
	sub, err := fs.Sub(embedded, dir)
	if err != nil {
		return nil, err
	}
	return Load(sub)
}
