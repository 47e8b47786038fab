package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/berthd/berth/problem"
)

// Concurrent and interrupted creations leave one key, and the config that belongs to it.
func TestSeedsOnS3(t *testing.T) {
	var interrupt, unconditional atomic.Bool
	backend := s3mem.New()
	fake := gofakes3.New(backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case interrupt.Load() && strings.HasSuffix(r.URL.Path, "/config"):
			w.WriteHeader(http.StatusForbidden)
		case unconditional.Load() && r.Header.Get("If-None-Match") != "":
			w.WriteHeader(http.StatusNotImplemented)
		default:
			fake.ServeHTTP(w, r)
		}
	}))
	defer server.Close()
	s := &s3Store{"s3:" + server.URL + "/bucket", "a", "b"}
	create := func(name string, node int) error {
		id := fmt.Sprint(node)
		return s.create(t.Context(), name, seed{id, []byte(id), []byte(id)})
	}
	var wg sync.WaitGroup
	for node := range 8 {
		wg.Go(func() {
			if err := create("raced", node); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	must(t, create("raced", 8))
	if interrupt.Store(true); create("interrupted", 1) == nil {
		t.Error("the creation has succeeded without a config")
	}
	interrupt.Store(false)
	must(t, create("interrupted", 2))
	unconditional.Store(true)
	must(t, create("plain", 1))
	for _, name := range []string{"raced", "interrupted", "plain"} {
		object, err := backend.GetObject("bucket", name+"/config", nil)
		must(t, err)
		config, _ := io.ReadAll(object.Contents)
		keys, _ := s.list(t.Context(), name+"/keys")
		if files, _ := s.list(t.Context(), name); !slices.Equal(keys, []string{string(config)}) || len(files) != 2 {
			t.Errorf("%s has the files %v, the keys %v and the config %s", name, files, keys, config)
		}
	}
}

// Restic 0.18 would retry for 15 minutes after these answers, so it must not be the one to get them.
func TestFaultsOnS3(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		code, suffix string
		status       int
		kind         problem.Kind
	}{
		"missing bucket": {"NoSuchBucket", "", http.StatusNotFound, problem.NotFound},
		"wrong secret":   {"SignatureDoesNotMatch", "", http.StatusForbidden, problem.Unavailable},
		"broken config":  {"InternalError", "/config", http.StatusInternalServerError, problem.Unavailable},
	} {
		backend := s3mem.New()
		must(t, backend.CreateBucket("bucket"))
		fake := gofakes3.New(backend).Server()
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasSuffix(r.URL.Path, c.suffix) {
				fake.ServeHTTP(w, r)
				return
			}
			w.WriteHeader(c.status)
			fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", c.code)
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		_, err := open(t, "s3:"+server.URL+"/bucket", "p").snapshots(ctx, nil)
		if !problem.Is(err, c.kind) || ctx.Err() != nil || errors.As(err, new(failure)) {
			t.Errorf("%s: %v", name, err)
		}
		cancel()
		server.Close()
	}
}

// Restic opens the repository that two nodes have created together.
func TestConcurrentCreationOnS3(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(gofakes3.New(s3mem.New()).Server())
	defer server.Close()
	results, r := make(chan error, 2), open(t, "s3:"+server.URL+"/bucket/prefix", "p")
	for range 2 {
		go func() { results <- r.initialize(t.Context(), "default") }()
	}
	must(t, <-results)
	must(t, <-results)
	_, err := r.snapshotsIn(t.Context(), "default", nil)
	if keys, _ := r.list(t.Context(), "default/keys"); err != nil || len(keys) != 1 {
		t.Errorf("the repository has the keys %v: %v", keys, err)
	}
}
