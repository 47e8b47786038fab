package backup

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A namespace's first repository is LOCATION/NAMESPACE. Restic never uploads data that its index lists,
// so every later backup in a damaged repository could refer to the damaged data. Such a repository is
// left as it is, and gets a successor: NAMESPACE.2, then NAMESPACE.3. New backups go to the last one.

// lister returns the names of the entries in a directory under a target's location. A missing directory
// has none.
type lister func(ctx context.Context, dir string) ([]string, error)

func listDirectory(root string) lister {
	return func(_ context.Context, dir string) (names []string, err error) {
		entries, err := os.ReadDir(filepath.Join(root, dir))
		for _, e := range entries {
			if dir != "" || !e.Type().IsRegular() {
				names = append(names, e.Name())
			}
		}
		switch missing := errors.Is(err, fs.ErrNotExist); {
		case missing && dir == "":
			return nil, problem.New(problem.Unavailable, "location", "the backup directory %s does not exist on this node", root).WithRemedy("create or mount it")
		case err != nil && !missing:
			return nil, problem.New(problem.Unavailable, "location", "cannot read the backup directory: %w", err)
		}
		return names, nil
	}
}

// parseName returns the namespace and the position of a repository. The position is 0 for other entries.
func parseName(name string) (namespace string, position int) {
	namespace, suffix, isSuccessor := strings.Cut(name, ".")
	if !isSuccessor {
		return namespace, 1
	}
	if n, err := strconv.Atoi(suffix); err == nil && n > 1 && namespace != "" {
		return namespace, n
	}
	return namespace, 0
}

// entries returns the entries of the location that are named like repositories, by namespace and position.
// It fails if a directory lacks the repositories that the cluster has seen in it.
func (r *Repository) entries(ctx context.Context) ([]string, error) {
	names, err := r.list(ctx, "")
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { _, n := parseName(name); return n == 0 || name == "lost+found" })
	slices.SortFunc(names, func(a, b string) int {
		nameA, nA := parseName(a)
		nameB, nB := parseName(b)
		return cmp.Or(cmp.Compare(nameA, nameB), cmp.Compare(nA, nB))
	})
	known := r.scope.GetKnownNamespaces()
	if r.dir == "" || len(known) == 0 {
		return names, nil
	}
	// The directory of the caller's namespace is enough. It is also required, once the cluster has seen it.
	own := cmp.Or(r.namespace, known[0])
	for _, name := range names {
		if namespace, _ := parseName(name); namespace == own || slices.Contains(known, namespace) && !slices.Contains(known, r.namespace) {
			return names, nil
		}
	}
	return nil, problem.New(problem.Unavailable, "location", "the backup directory %s lacks its earlier backups on this node: it is not mounted, or they were deleted", r.dir).
		WithRemedy("mount it; to start again without them, create the directory %s", filepath.Join(r.dir, own))
}

// exists reports whether a repository has been created completely.
func (r *Repository) exists(ctx context.Context, name string) (bool, error) {
	files, err := r.list(ctx, name)
	return slices.Contains(files, "config"), err
}

// names returns the namespace's repositories, oldest first. If it has none, that is the name of its first.
func (r *Repository) names(ctx context.Context) (names []string, err error) {
	entries, err := r.entries(ctx)
	for _, name := range entries {
		namespace, position := parseName(name)
		ok := namespace == r.namespace
		if ok && position > 1 {
			if ok, err = r.exists(ctx, name); err != nil {
				return nil, err
			}
		}
		if ok {
			names = append(names, name)
		}
	}
	if err == nil && len(names) == 0 {
		names = []string{r.namespace}
	}
	return names, err
}

// latest returns the repository that receives new backups.
func (r *Repository) latest(ctx context.Context) (string, error) {
	names, err := r.names(ctx)
	if err != nil {
		return "", err
	}
	return names[len(names)-1], nil
}

// Repositories lists the repositories of all namespaces at a target. It omits a damaged repository that
// no longer has backups.
func Repositories(ctx context.Context, access *berthv1.BackupAccess) (all []*berthv1.BackupRepository, err error) {
	r, err := openTarget(access)
	if err != nil {
		return nil, err
	}
	names, err := r.entries(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Backward(names) {
		namespace, _ := parseName(name)
		damaged := len(all) > 0 && all[0].GetNamespace() == namespace
		ok, err := r.exists(ctx, name)
		if ok && damaged {
			var snapshots []string
			snapshots, err = r.list(ctx, name+"/snapshots")
			ok = len(snapshots) > 0
		}
		if err != nil && slices.Contains(r.scope.GetKnownNamespaces(), namespace) { // other entries may be unrelated
			return nil, err
		}
		if ok {
			all = slices.Insert(all, 0, &berthv1.BackupRepository{Namespace: namespace, Name: name, Damaged: damaged})
		}
	}
	return all, nil
}
