package packs

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/image/debimage"
	"github.com/berthd/berth/internal/lib/debs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

func TestSecurityChecker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, revision := key{"shop", "db"}, &berthv1.PackRevision{Number: 1}
		var mu sync.Mutex
		image, archive, downloads, scans := "", "", 0, 0 // an image's name is the version of its only package
		c := &securityChecker{
			log: slog.New(slog.DiscardHandler), wake: make(chan struct{}, 1),
			images: func() map[key]installedImage {
				mu.Lock()
				defer mu.Unlock()
				return map[key]installedImage{k: {idOf(revision), image}}
			},
			inspect: func(_ context.Context, name string) (string, func() (debimage.Versions, error), error) {
				return "amd64", func() (debimage.Versions, error) { scans++; return debimage.Versions{"openssl": name}, nil }, nil
			},
			download: func(context.Context, string, string) (debimage.Versions, error) {
				if downloads++; archive == "" {
					return nil, debs.ErrMirror
				}
				return debimage.Versions{"openssl": archive}, nil
			},
		}
		go c.run(t.Context())
		expect := func(step string, wait time.Duration, change func(), want string) {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			change()
			mu.Unlock()
			time.Sleep(wait)
			synctest.Wait()
			u, report := &berthv1.PackUpdates{}, &feature.Report{}
			c.describe(k, revision, u)
			reportUpdates(report, &berthv1.Resource{}, u, c.starting())
			if u.GetSecurity() != want || (len(report.Problems) > 0) != (want == updateAvailable) {
				t.Fatalf("%s: got %v and %v, want %s", step, u, report.Problems, want)
			}
		}
		const pass = archiveInterval + time.Minute
		if expect("no built image", 10*pass, func() {}, updateUnknown); downloads != 0 {
			t.Errorf("%d downloads without an image", downloads)
		}
		expect("no mirror", time.Minute, func() { image = "1"; c.changed() }, updateUnknown)
		if expect("another operation", time.Minute, c.changed, updateUnknown); downloads != 1 || scans != 0 {
			t.Errorf("%d downloads and %d scans without a mirror", downloads, scans)
		}
		expect("the mirror returns", pass, func() { archive = "1" }, updateNone)
		expect("an update appears", pass, func() { archive = "2" }, updateAvailable)
		expect("it stays known without the mirror", 20*pass, func() { archive = "" }, updateAvailable)
		expect("an unchecked revision", 0, func() { archive, image, revision = "2", "2", &berthv1.PackRevision{Number: 2} }, updateUnknown)
		expect("the update is installed", pass, c.changed, updateNone)
		expect("a short outage", pass, func() { archive = "" }, updateNone)
		if expect("a long outage", archiveExpiry+pass, func() {}, updateUnknown); scans != 2 {
			t.Errorf("%d scans of 2 images", scans)
		}
	})
}
