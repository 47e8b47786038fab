package packs

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/internal/packs/packref"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// This file reads the catalogue: the built-in packs, and the versions that operators and projects have published.

var builtins = sync.OnceValues(Catalogue)

// releaseStore is where the published versions of one scope are stored.
type releaseStore struct {
	scope, namespace string
	releases         *resource.Kind[*berthv1.PackRelease]
	archives         *resource.Kind[*berthv1.PackArchive]
}

func storeOf(scope, namespace string) releaseStore {
	if scope == packref.Cluster {
		return releaseStore{scope, "", packkind.ClusterPackRelease, packkind.ClusterPackArchive}
	}
	return releaseStore{scope, namespace, packkind.PackRelease, packkind.PackArchive}
}

// releaseName returns the name of a version's resource. A version itself may not be valid in a name.
func releaseName(r *berthv1.PackRelease) string {
	return fmt.Sprintf("%s-%.8x", r.GetPack(), sha256.Sum256([]byte(r.GetVersion())))
}

// archivePrefix starts the names of the archives of published versions. No installation's name starts with a digit.
const archivePrefix = "0-"

func archiveName(r *berthv1.PackRelease, part uint32) string {
	return packkind.PackArchiveName(archivePrefix+releaseName(r), 0, part)
}

// content returns the files and the description of a version that is not withdrawn.
func (s releaseStore) content(view *state.View, r *berthv1.PackRelease) (*berthv1.PackContent, error) {
	return packkind.PackContentOf(archivePrefix+releaseName(r), &berthv1.PackRevision{Parts: r.GetParts()}, func(name string) (*berthv1.Resource, error) {
		return view.Resource(s.archives.Ref(s.namespace, name)), nil // a missing part fails the checksum
	})
}

// entry is a pack in one scope, with its versions, newest first.
type entry struct {
	scope, name string
	releases    []*berthv1.PackRelease
}

// newest returns the newest version that can be installed, or nil. A prerelease counts only if there is no other.
func (e entry) newest() (found *berthv1.PackRelease) {
	for _, r := range e.releases {
		if !r.GetWithdrawn() && !packref.IsPrerelease(r.GetVersion()) {
			return r
		} else if !r.GetWithdrawn() {
			found = cmp.Or(found, r)
		}
	}
	return found
}

// release returns a version, or nil.
func (e entry) release(version string) *berthv1.PackRelease {
	for _, r := range e.releases {
		if r.GetVersion() == version {
			return r
		}
	}
	return nil
}

func (e entry) ref(r *berthv1.PackRelease) packref.Ref {
	return packref.Ref{Scope: e.scope, Name: e.name, Version: r.GetVersion()}
}

// catalogue is the packs that a namespace sees, by name and scope.
type catalogue []entry

// readCatalogue returns the packs with a name, or all if that is empty. An empty namespace selects no project's.
func readCatalogue(view *state.View, namespace, name string) (c catalogue, _ error) {
	all, err := builtins()
	for _, info := range all {
		if name == "" || name == info.GetName() {
			c = append(c, entry{packref.Builtin, info.GetName(), []*berthv1.PackRelease{{Pack: info.GetName(), Version: info.GetManifest().GetVersion()}}})
		}
	}
	stores := []releaseStore{storeOf(packref.Cluster, "")}
	if namespace != "" {
		stores = append(stores, storeOf(packref.Project, namespace))
	}
	for _, s := range stores {
		byPack := map[string][]*berthv1.PackRelease{}
		for stored := range view.Resources(s.releases.Name, s.namespace) {
			if !strings.HasPrefix(stored.GetName(), name) {
				continue
			}
			if r := s.releases.Spec(stored); name == "" || name == r.GetPack() {
				byPack[r.GetPack()] = append(byPack[r.GetPack()], r)
			}
		}
		for published, releases := range byPack {
			slices.SortFunc(releases, func(a, b *berthv1.PackRelease) int { return packref.Compare(b.GetVersion(), a.GetVersion()) })
			c = append(c, entry{s.scope, published, releases})
		}
	}
	slices.SortFunc(c, func(a, b entry) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.scope, b.scope)) })
	return c, err
}

// find returns a pack, which has no versions if the scope lacks it.
func (c catalogue) find(scope, name string) entry {
	for _, e := range c {
		if e.scope == scope && e.name == name {
			return e
		}
	}
	return entry{scope: scope, name: name}
}

// resolve returns the version that a reference selects. No scope takes precedence over another, so
// that publishing a pack never changes what an existing command installs.
func (c catalogue) resolve(ref packref.Ref) (entry, *berthv1.PackRelease, error) {
	var matches, live []entry
	var choices []string
	for _, e := range c {
		if e.name == ref.Name && cmp.Or(ref.Scope, e.scope) == e.scope {
			if matches = append(matches, e); e.newest() != nil {
				live, choices = append(live, e), append(choices, e.scope+":"+e.name)
			}
		}
	}
	switch {
	case len(matches) == 0:
		return entry{}, nil, problem.New(problem.NotFound, "catalogue", "the catalogue has no pack %q", ref).
			WithRemedy("use one that %s lists, or a path that contains a slash", problem.Command("berth pack catalogue"))
	case len(live) > 1:
		return entry{}, nil, problem.New(problem.Conflict, "catalogue", "several packs in the catalogue are named %q", ref.Name).WithRemedy("use %s", strings.Join(choices, " or "))
	}
	e := append(live, matches...)[0]
	r := cmp.Or(e.newest(), e.releases[0])
	if ref.Version != "" {
		r = e.release(ref.Version)
	}
	switch {
	case r == nil:
		return e, nil, problem.New(problem.NotFound, "catalogue", "the pack %s has no version %s", ref.Name, ref.Version).
			WithRemedy("%s %s lists its versions", problem.Command("berth pack catalogue"), ref.Name)
	case r.GetWithdrawn():
		return e, nil, problem.New(problem.NotFound, "catalogue", "%s", strings.TrimSuffix(e.ref(r).String()+" was withdrawn: "+r.GetReason(), ": ")).
			WithRemedy("%s lists what can be installed", problem.Command("berth pack catalogue"))
	}
	return e, r, nil
}

// openRelease returns the pack that a reference selects, and its complete reference.
func openRelease(view *state.View, namespace string, ref packref.Ref) (*pack.Pack, packref.Ref, error) {
	c, err := readCatalogue(view, namespace, ref.Name)
	if err != nil {
		return nil, ref, err
	}
	e, r, err := c.resolve(ref)
	if err != nil {
		return nil, ref, err
	}
	if e.scope == packref.Builtin {
		p, err := pack.Builtin(e.name)
		return p, e.ref(r), err
	}
	content, err := storeOf(e.scope, namespace).content(view, r)
	if err != nil {
		return nil, ref, err
	}
	p, err := pack.New(content.GetFiles())
	return p, e.ref(r), err
}

// listCatalogue describes the newest version of each pack, or else the version that a reference selects.
func listCatalogue(view *state.View, namespace, reference string) (all []*berthv1.PackInfo, err error) {
	var ref packref.Ref
	if reference != "" {
		if ref, err = packref.Parse(reference); err != nil {
			return nil, err
		}
	}
	c, err := readCatalogue(view, namespace, ref.Name)
	if err != nil {
		return nil, err
	}
	if reference != "" {
		e, r, err := c.resolve(ref)
		if err != nil {
			return nil, err
		}
		info, err := e.describe(view, namespace, r)
		return []*berthv1.PackInfo{info}, err
	}
	for _, e := range c {
		if r := e.newest(); r != nil {
			info, err := e.describe(view, namespace, r)
			if all = append(all, info); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

func (e entry) describe(view *state.View, namespace string, r *berthv1.PackRelease) (*berthv1.PackInfo, error) {
	info := &berthv1.PackInfo{Scope: e.scope, Reference: e.ref(r).String()}
	if e.scope == packref.Builtin {
		all, err := builtins()
		proto.Merge(info, all[slices.IndexFunc(all, func(b *berthv1.PackInfo) bool { return b.GetName() == e.name })])
		return info, err
	}
	content, err := storeOf(e.scope, namespace).content(view, r)
	if err != nil {
		return nil, err
	}
	proto.Merge(info, content.GetInfo())
	info.Releases = e.releases
	return info, nil
}
