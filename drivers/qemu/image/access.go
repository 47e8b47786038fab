package image

import (
	"context"
	"os"
	"strings"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
)

// The cache is keyed by digest, and a task can name any digest: in a checksum, an OCI manifest or an
// expanded placeholder. A base from the cluster's store may be private, so a namespace gets it only
// after the servers have confirmed its access.

// NamespacedCluster is a Cluster whose images may belong to namespaces.
type NamespacedCluster interface {
	// ResolveIn is like Resolve among the images that a namespace may use.
	ResolveIn(ctx context.Context, namespace, name string) (digest string, err error)
}

// obtain returns the pinned base for a source, from the cache if the source's namespace may use it.
func (s *Store) obtain(ctx context.Context, rs *resolvedSource, progress Progress) (base *Base, release func(), err error) {
	cached, restricted := s.isCached(rs.digest, rs.Format)
	allowed := cached && (!restricted || rs.Namespace == "" || s.hasAccess(rs, rs.digest))
	confirmed := ""
	if o, ok := rs.origin.(*clusterOrigin); ok && !allowed && rs.Namespace != "" {
		err = retry(ctx, &download{report: progress}, func() (err error) { // as the transfer is retried
			confirmed, err = o.resolve(ctx)
			return err
		})
		if err != nil {
			return nil, nil, err
		}
		allowed = confirmed == rs.digest
	}
	if allowed {
		base, release, err = s.find(rs.digest, rs.Format)
	}
	if err == nil && base == nil {
		base, release, err = s.fetchShared(ctx, rs, progress)
	}
	if err != nil || confirmed == "" {
		return base, release, err
	}
	if base.Digest != confirmed { // the fetch was shared with a namespace in which the name means another image
		release()
		return nil, nil, problem.New(problem.Unavailable, "image", "the download has digest %s, expected %s", base.Digest, confirmed)
	}
	err = jsonfile.Write(s.accessPath(rs, confirmed), record{Ref: rs.origin.String(), Digest: confirmed}, 0o600, atomicfile.NoSync)
	if err != nil { // the next use asks the servers again
		s.cfg.Log.Warn("cannot record a namespace's access to an image", "image", rs.origin, "error", err)
	}
	return base, release, nil
}

// isCached reports whether the store has a base for a digest, and whether it came from the cluster's store.
func (s *Store) isCached(digest, format string) (cached, restricted bool) {
	for _, suffix := range variants(format) {
		if base, _ := s.readBase(s.path("bases", strings.TrimPrefix(digest, "sha256:")+"."+suffix)); base != nil {
			cached, restricted = true, restricted || base.Restricted
		}
	}
	return cached, restricted
}

func (s *Store) hasAccess(rs *resolvedSource, digest string) bool {
	_, err := os.Stat(s.accessPath(rs, digest))
	return err == nil
}

// accessPath returns the record of a namespace's access to a base.
func (s *Store) accessPath(rs *resolvedSource, digest string) string {
	key := digestOf("access\n" + tenancy.Scope(rs.Namespace, rs.NamespaceID) + "\n" + digest)
	return s.path("refs", strings.TrimPrefix(key, "sha256:")+".json")
}
