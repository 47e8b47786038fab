package api

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// imageTenants returns a cluster with the namespaces red, whose storage quota is 2 MiB, and blue, and the
// tokens of their developers and of an operator.
func imageTenants(t *testing.T) (c *securedCluster, red, blue, operator string) {
	c = newSecuredCluster(t, withImages(t))
	c.update(func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		tx.PutNamespace(&berthv1.Namespace{Name: "red", Id: "1", Quota: &berthv1.Quota{StorageMib: 2}})
		tx.PutNamespace(&berthv1.Namespace{Name: "blue", Id: "2"})
	})
	return c, c.token("developer:red"), c.token("developer:blue"), c.token("operator")
}

func digestOfText(text string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(text))) }

func TestImagesBelongToNamespaces(t *testing.T) {
	c, red, blue, operator := imageTenants(t)
	private, shared := digestOfText("private"), digestOfText("shared")
	c.rest(red, "PUT", "/v1/images/k?format=file&namespace=red", "private").contains(t, 200, private)
	c.rest(red, "PUT", "/v1/images/k?format=file&namespace=blue", "x").contains(t, 403, "image-push")
	for _, path := range []string{"k?namespace=red", "k?namespace=blue", "k@" + private + "?namespace=blue"} {
		c.rest(blue, "GET", "/v1/images/"+path, "").contains(t, 404, "not found")
	}
	c.rest(blue, "DELETE", "/v1/images/k?namespace=red", "").contains(t, 403, "image-push")

	c.rest(operator, "PUT", "/v1/images/k?format=file", "shared").contains(t, 200, shared)
	c.rest(red, "GET", "/v1/images/k?namespace=red", "").contains(t, 200, private)
	c.rest(blue, "GET", "/v1/images/k?namespace=blue", "").contains(t, 200, shared)
	c.rest(blue, "DELETE", "/v1/images/k?namespace=blue", "").contains(t, 403, "image-write")
	for _, namespace := range []string{"red", "blue", "*"} {
		if list := c.rest(blue, "GET", "/v1/images?namespace="+namespace, ""); !strings.Contains(list.body, shared) || strings.Contains(list.body, private) {
			t.Errorf("blue lists in namespace %s: %s", namespace, list.body)
		}
	}
	c.rest(operator, "DELETE", "/v1/namespaces/red", "").contains(t, 409, "still has VM images")

	c.rest(operator, "POST", "/v1/images/k/move", `{"namespace":"red","shared":true}`).contains(t, 200, private)
	c.rest(blue, "GET", "/v1/images/k?namespace=blue", "").contains(t, 200, private)
	if used := c.leader.store.View().ImageBytes("red"); used != 0 {
		t.Errorf("red still uses %d bytes", used)
	}
}

// Released clients with image-write work on shared images, whichever namespace they have selected.
func TestImagesOfOperatorsAreSharedByDefault(t *testing.T) {
	c, red, blue, operator := imageTenants(t)
	private, shared := digestOfText("private"), digestOfText("shared")
	call := func(method, path, body string) response { return c.rest(operator, method, "/v1/images/"+path, body) }
	call("PUT", "k?format=file&namespace=red&private=true", "private").contains(t, 200, `"namespace":"red"`)
	call("GET", "k?namespace=red", "").contains(t, 404, "-private")
	call("DELETE", "k?namespace=red", "").contains(t, 404, "-private")

	call("PUT", "k?format=file&namespace=red", "shared").want(t, 200)
	c.rest(blue, "GET", "/v1/images/k?namespace=blue", "").contains(t, 200, shared)
	call("GET", "k?namespace=red", "").contains(t, 200, shared)
	call("GET", "k?namespace=red&private=true", "").contains(t, 200, private)
	call("DELETE", "k?namespace=blue&private=true", "").contains(t, 404, "not found")
	call("DELETE", "k?namespace=red", "").contains(t, 200, shared)
	call("DELETE", "k?namespace=red&private=true", "").contains(t, 200, private)

	c.rest(red, "PUT", "/v1/images/clone-twin?format=file&namespace=red", "private").contains(t, 400, "reserved")
	c.update(func(tx *state.Tx) { tx.PutImage(&berthv1.Image{Namespace: "red", Name: "clone-twin", Digest: private}) })
	call("DELETE", "clone-twin?namespace=red", "").contains(t, 200, private)
}

func TestImageUnpublish(t *testing.T) {
	c, red, blue, operator := imageTenants(t)
	for _, version := range []string{"old", "new"} {
		c.rest(operator, "PUT", "/v1/images/k?format=file", version).want(t, 200)
	}
	c.rest(operator, "POST", "/v1/images/k/move", `{"namespace":"red"}`).contains(t, 200, digestOfText("new"))
	c.rest(red, "GET", "/v1/images/k@"+digestOfText("old")+"?namespace=red", "").want(t, 200)
	c.rest(blue, "GET", "/v1/images/k?namespace=blue", "").contains(t, 404, "not found")

	view, ref := c.leader.store.View(), "k@"+digestOfText("new")
	for _, tt := range []struct {
		policy, ref string
		hidden      bool
	}{{"developer:red", ref, false}, {"developer:blue", ref, true}, {"admin", "deleted@" + digestOfText(""), false}} {
		if got := isHiddenImage(acl.Compile([]string{tt.policy}, nil), view, tt.ref); got != tt.hidden {
			t.Errorf("%+v: a machine's image is hidden: %t", tt, got)
		}
	}
}

func TestUnusedCloneImagesExpire(t *testing.T) {
	c, _, _, _ := imageTenants(t)
	c.update(func(tx *state.Tx) {
		for name, lifetime := range map[string]time.Duration{"due": -time.Minute, "soon": 10 * time.Millisecond, "later": time.Hour} {
			tx.PutImage(&berthv1.Image{Namespace: "red", Name: name, Digest: "d", ExpireTime: timestamppb.New(time.Now().Add(lifetime))})
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var loop sync.WaitGroup
	defer loop.Wait()
	defer cancel()
	loop.Go(func() { c.leader.api.LeaderLoops()["image-expiry"](ctx) })
	exists := func(name string) bool { return c.leader.store.View().ImageIn("red", name) != nil }
	for (exists("due") || exists("soon")) && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	if exists("due") || exists("soon") || !exists("later") {
		t.Errorf("images that exist: due %t, soon %t, later %t", exists("due"), exists("soon"), exists("later"))
	}
}

func TestImageUploadsCountAgainstTheQuota(t *testing.T) {
	c, red, _, _ := imageTenants(t)
	put := func(name, fill string, kib int) response {
		return c.rest(red, "PUT", "/v1/images/"+name+"?format=file&namespace=red", strings.Repeat(fill, kib<<10))
	}
	put("a", "a", 1536).want(t, 200)
	if got := put("b", "b", 1024); got.status == 200 || !strings.Contains(got.body, "storage quota") {
		t.Errorf("an upload over the quota has status %d: %s", got.status, got.body)
	}
	put("c", "c", 512).want(t, 200) // the refused upload counts no longer
	c.rest(red, "DELETE", "/v1/images/a?namespace=red", "").want(t, 200)
	put("b", "b", 1024).want(t, 200)
}

func TestEventsOfPrivateImages(t *testing.T) {
	blue := acl.Compile([]string{"developer:blue"}, nil)
	for namespace, want := range map[string]bool{"": true, "blue": true, "red": false} {
		if got := visibleChange(blue, state.Change{Table: state.TableImages, Namespace: namespace}); got != want {
			t.Errorf("an image of namespace %q is visible: %t, want %t", namespace, got, want)
		}
	}
}

func TestTenantDownloadsACloudImage(t *testing.T) {
	disk := strings.Repeat("\x00", 510) + "\x55\xaa" + strings.Repeat("\x00", 64<<10-512) // a boot sector
	var downloads atomic.Int32
	publisher := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/SUMS" {
			_, _ = fmt.Fprintf(w, "%x *good.img\n%x *bad.img\n", sha256.Sum256([]byte(disk)), sha256.Sum256(nil))
			return
		}
		downloads.Add(1)
		_, _ = w.Write([]byte(disk))
	}))
	defer publisher.Close()
	c, red, blue, _ := imageTenants(t)
	images := c.leader.api.features.Image
	images.Catalogue = nil
	for _, name := range []string{"good", "bad", "unlisted"} {
		images.Catalogue = append(images.Catalogue, &berthv1.CloudImage{Name: name, Arch: "amd64", Url: publisher.URL + "/" + name + ".img", ChecksumUrl: publisher.URL + "/SUMS"})
	}
	download := func(name string) response {
		return c.rest(red, "POST", "/v1/cloud-images/"+name+"/download", `{"namespace":"red"}`)
	}
	for range 2 {
		download("good").contains(t, 200, digestOfText(disk))
	}
	if n := downloads.Load(); n != 1 {
		t.Errorf("the image was downloaded %d times", n)
	}
	c.rest(blue, "GET", "/v1/images/good?namespace=blue", "").contains(t, 404, "not found")
	for name, want := range map[string]string{"bad": "checksum mismatch", "unlisted": "has no checksum", "other": "not in the catalogue"} {
		if got := download(name); !strings.Contains(got.body, want) || c.leader.store.View().ResolveImage("red", name) != nil {
			t.Errorf("%s: %s", name, got.body)
		}
	}
}
