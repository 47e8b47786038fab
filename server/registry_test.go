package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/image/ocirepo"
)

// containers checks the OCI distribution API. Consecutive requests go to different servers, as they
// would behind a load balancer.
func (c *imageCluster) containers(ctx context.Context, t *testing.T) {
	until(t, "feature level 3", func() bool { return c.servers[0].Store().View().FeatureLevel() >= 3 })
	next := 0
	send := func(method, path, body string, status int, want string, headers ...string) http.Header {
		t.Helper()
		next++
		r, _ := http.NewRequestWithContext(ctx, method, "http://"+c.servers[next%3].cfg.HTTPListener.Addr().String()+path, strings.NewReader(body))
		for _, h := range headers {
			name, value, _ := strings.Cut(h, ": ")
			r.Header.Set(name, value)
		}
		resp, err := new(http.Transport).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if got, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != status || !strings.Contains(string(got), want) {
			t.Fatalf("%s %s: status %d, %.300s, %v; want %d, %s", method, path, resp.StatusCode, got, err, status, want)
		}
		return resp.Header
	}
	const repo, asManifest = "/v2/a/tools/app", "Content-Type: application/vnd.oci.image.manifest.v1+json"
	config := `{"os":"linux","architecture":"arm64"}`
	digest := digestOf([]byte(config))
	manifest := fmt.Sprintf(`{"schemaVersion":2,"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":%q,"size":%d}}`, digest, len(config))

	send("GET", "/v2/", "", 200, "")
	send("PUT", repo+"/manifests/1", manifest, 400, "MANIFEST_BLOB_UNKNOWN", asManifest)
	upload := send("POST", repo+"/blobs/uploads/?from=a/other&mount="+digest, "", 202, "").Get("Location")
	send("PATCH", upload, config[:10], 202, "", "Content-Range: 0-9")
	send("PATCH", upload, config[:10], 416, "the upload has 10 bytes", "Content-Range: 0-9")
	if got := send("GET", upload, "", 204, "").Get("Range"); got != "0-9" {
		t.Errorf("the upload's range is %s", got)
	}
	send("PUT", upload+"?digest="+digest, config[10:], 201, "")
	copies := 0
	for _, s := range c.servers {
		if s.images.Files().Has(digest) {
			copies++
		}
	}
	if copies < 2 {
		t.Errorf("the upload was acknowledged with %d copies", copies)
	}
	send("PUT", repo+"/manifests/1", manifest, 201, "", asManifest)
	send("GET", repo+"/manifests/1", "", 200, manifest)
	send("GET", repo+"/blobs/"+digest, "", 206, "linux", "Range: bytes=7-11")
	send("GET", repo+"/blobs/"+digest, "", 206, `arm64"}`, "Range: bytes=-7")
	send("GET", repo+"/tags/list", "", 200, `"tags":["1"]`)
	send("GET", repo+"/referrers/"+digest, "", 200, `"manifests":[]`)
	send("GET", "/v1/container-images?namespace=a", "", 200, `"platforms":["linux/arm64"]`)
	send("GET", "/v1/container-images/tools/app:1?namespace=a", "", 200, `"tags":["1"]`)
	send("GET", "/v2/_catalog", "", 200, `["a/tools/app"]`)
	send("POST", "/v2/a/copy/blobs/uploads/?from=a/tools/app&mount="+digest, "", 201, "")
	send("POST", "/v2/default/copy/blobs/uploads/?from=a/tools/app&mount="+digest, "", 202, "")
	send("GET", "/v2/default/copy/blobs/"+digest, "", 404, "BLOB_UNKNOWN")

	upload = send("POST", repo+"/blobs/uploads/", "", 202, "").Get("Location")
	send("DELETE", upload, "", 204, "")
	send("PATCH", upload, "late", 404, "BLOB_UPLOAD_UNKNOWN")
	send("POST", repo+"/blobs/uploads/?digest="+digest, "other content", 400, "DIGEST_INVALID")
	send("POST", "/v2/app/blobs/uploads/", "", 400, "lacks a namespace")
	send("POST", "/v2/absent/app/blobs/uploads/", "", 404, "NAME_UNKNOWN")
	send("PUT", repo+"/manifests/1", "{", 400, "MANIFEST_INVALID", asManifest)
	send("PUT", repo+"/manifests/1", manifest, 400, "unsupported media type", "Content-Type: text/html")
	send("PUT", repo+"/manifests/1", strings.Repeat(" ", ocirepo.MaxManifest+1), 413, "larger than", asManifest)
	send("DELETE", repo+"/blobs/"+digest, "", 409, "is a part of image")
	send("DELETE", repo+"/manifests/"+digestOf([]byte(manifest)), "", 202, "")
	send("GET", repo+"/manifests/1", "", 404, "MANIFEST_UNKNOWN")
}
