package api

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/berthd/berth/internal/image/debimage"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

// withImages gives each server an image store.
func withImages(t *testing.T) func(*Config) {
	return func(config *Config) {
		var err error
		config.ImageBuilder = debimage.NewBuilder(t.TempDir(), "")
		config.Images, err = imagestore.Open(t.TempDir())
		noError(t, err)
	}
}

func TestImageUploadOverHTTP(t *testing.T) {
	c := newCluster(t, 2, withImages(t))
	leader, follower := c.members[0], c.members[1]
	content := strings.Repeat("kernel", 400_000) // larger than a JSON body may be
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))

	got := follower.call(t, "PUT", "/v1/images/kernel?format=file&arch=arm64&description=a+b&checksum="+digest, content).want(t, 200)
	if got["digest"] != digest || got["arch"] != "arm64" || got["description"] != "a b" {
		t.Errorf("stored %v", got)
	}

	for path, want := range map[string]string{
		"Bad":                       "invalid image name",
		"bad?size=1":                `unknown parameter \"size\"`,
		"bad?os=a&os=b":             "repeated",
		"bad?os=%ff":                "UTF-8",
		"bad?checksum=" + digest:    "checksum",
		"bad?format=tape&os=plan+9": "unknown image format",
	} {
		if resp := follower.call(t, "PUT", "/v1/images/"+path, content+"!"); resp.status != 400 || !strings.Contains(resp.body, want) {
			t.Errorf("%s: status %d: %s", path, resp.status, resp.body)
		}
	}

	truncated := io.MultiReader(strings.NewReader(content), iotest.ErrReader(io.ErrUnexpectedEOF))
	w := httptest.NewRecorder()
	follower.api.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "PUT", "/v1/images/bad", truncated))
	if w.Code != http.StatusBadRequest {
		t.Errorf("a truncated upload has status %d: %s", w.Code, w.Body)
	}
	leader.call(t, "GET", "/v1/images/bad", "").problem(t, 404)
}
