package pack

import (
	"embed"
	"io/fs"
	"path"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

// library has a directory for each part that a pack can include.
//
//go:embed library
var library embed.FS

// addLibrary adds the parts that the manifest includes. A pack that already has a part keeps its copy,
// so a stored revision does not change with Berth's version.
func (p *Pack) addLibrary() error {
	for _, part := range jobspec.PackIncludes(p.files["pack.hcl"]) {
		declarations := "with-" + part + ".hcl"
		if p.files[declarations] != nil {
			continue
		}
		entries, err := fs.ReadDir(library, "library/"+part)
		if err != nil || !isName(part, "") {
			return problem.New(problem.Invalid, "pack.hcl", "the library has no part %.80q", part).WithRemedy("include app, backups, java, metrics, network, store or tls")
		}
		for _, e := range entries {
			name := "files/berth/" + e.Name()
			if path.Ext(name) == ".hcl" {
				name = declarations
			}
			p.files[name], _ = library.ReadFile(path.Join("library", part, e.Name())) // it is embedded
		}
	}
	if len(p.files) > MaxFiles || p.size() > MaxSize {
		return errTooLarge()
	}
	return nil
}

func (p *Pack) size() (n int) {
	for _, data := range p.files {
		n += len(data)
	}
	return n
}
