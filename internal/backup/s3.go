package backup

import (
	"context"
	"net/url"
	"path"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/berthd/berth/problem"
)

// s3Attempts limits the attempts of a request to list a directory.
const s3Attempts = 3

// listS3 returns the lister of a location on S3. Restic cannot list anything outside one repository.
func listS3(location, accessKey, secretKey string) lister {
	return func(ctx context.Context, dir string) (names []string, err error) {
		u, err := url.Parse(strings.TrimPrefix(location, "s3:"))
		if err != nil {
			return nil, problem.New(problem.Invalid, "location", "invalid backup location %q", location)
		}
		transport, err := minio.DefaultTransport(u.Scheme == "https")
		if err != nil {
			return nil, err
		}
		defer transport.CloseIdleConnections()
		client, err := minio.New(u.Host, &minio.Options{
			Creds: credentials.NewStaticV4(accessKey, secretKey, ""), Secure: u.Scheme == "https", Transport: transport, MaxRetries: s3Attempts,
		})
		if err != nil {
			return nil, problem.New(problem.Invalid, "location", "invalid backup location %q: %w", location, err)
		}
		bucket, prefix, _ := strings.Cut(strings.TrimPrefix(path.Join(u.Path, dir), "/")+"/", "/")
		for object := range client.ListObjectsIter(ctx, bucket, minio.ListObjectsOptions{Prefix: prefix}) {
			switch name := strings.TrimPrefix(object.Key, prefix); {
			case minio.ToErrorResponse(object.Err).Code == minio.NoSuchBucket: // restic creates it
				return nil, nil
			case object.Err != nil:
				return nil, problem.New(problem.Unavailable, "target", "cannot list %s: %w", location, object.Err).
					WithRemedy("check that the node can reach it, and that the keys may list it")
			case name != "" && (dir != "" || strings.HasSuffix(name, "/")):
				names = append(names, strings.TrimSuffix(name, "/"))
			}
		}
		return names, ctx.Err()
	}
}
