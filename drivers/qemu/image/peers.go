package image

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
)

// knownDigest returns the digest that a download must have, or "".
func (rs *resolvedSource) knownDigest() string {
	switch _, local := rs.origin.(*fileOrigin); {
	case local:
		return ""
	case strings.HasPrefix(rs.Checksum, "sha256:"):
		return strings.ToLower(rs.Checksum)
	case strings.HasPrefix(rs.version, "sha256:"):
		return rs.version
	}
	return ""
}

// transfer writes an image to d, through peers if its digest is known. It sets d.release.
func (rs *resolvedSource) transfer(ctx context.Context, d *download) (err error) {
	digest := rs.knownDigest()
	if rs.Peers == nil || digest == "" {
		return rs.origin.fetch(ctx, d)
	}
	resumed := false
	origin := func(ctx context.Context, offset int64, to io.Writer) error {
		resumed, d.via = offset > 0, to
		defer func() { d.via = nil }()
		return rs.origin.fetch(ctx, d)
	}
	d.release, err = rs.Peers.FetchBlob(ctx, drivers.Blob{Image: rs.Ref, Digest: digest, Origin: origin}, streamio.WriterFunc(d.store))
	if errors.Is(err, drivers.ErrCorruptPeer) || resumed && problem.Is(err, problem.Conflict) { // Conflict: the origin cannot resume
		if err = d.reset(); err == nil {
			err = rs.origin.fetch(ctx, d)
		}
	}
	return err
}

// OpenBlob opens the base that is identical to the download with a digest. A converted image has none.
func (s *Store) OpenBlob(digest string) (drivers.BlobReader, error) {
	for _, suffix := range []string{"qcow2", "raw", "file"} {
		base, err := s.readBase(s.path("bases", strings.TrimPrefix(digest, "sha256:")+"."+suffix))
		if err != nil {
			return nil, err
		}
		if base != nil && (suffix != "qcow2" || base.Source == "qcow2") {
			return os.Open(base.Path)
		}
	}
	return nil, problem.New(problem.NotFound, "image", "the node has no unconverted copy of image %s", digest)
}
