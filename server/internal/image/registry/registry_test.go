package registry

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

// world is a Registry on a real FSM and file store.
type world struct {
	*Registry
	t      *testing.T
	dir    string
	limits *berthv1.Limits
}

var app = berthv1.StoreImage{Namespace: "shop", Repository: "app"}

func named(name string) berthv1.StoreImage { return berthv1.StoreImageIn("shop", name) }

func newWorld(t *testing.T) *world {
	w := &world{Registry: &Registry{Store: state.New()}, t: t, dir: t.TempDir()}
	files, err := imagestore.Open(w.dir)
	w.must(err)
	w.Files = imagestore.NewKeeper(imagestore.Config{Files: files, State: w.Store, Others: func() []grpc.ClientConnInterface { return nil }})
	machine, index := fsm.New(w.Store, func(err error) { t.Error(err) }), uint64(0)
	w.Propose = func(_ context.Context, set func(*berthv1.LogEntry)) (fsm.Result, error) {
		data, err := fsm.Encode(fsm.NewEntry(time.Now(), set))
		if err != nil {
			return fsm.Result{}, err
		}
		index++
		result := machine.Apply(&raft.Log{Index: index, Data: data}).(fsm.Result)
		return result, result.Err
	}
	w.must(w.commit(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: 3}}}))
	for _, name := range []string{"shop", "rival"} {
		w.must(w.commit(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{Name: name}}}))
	}
	t.Cleanup(w.Close)
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) refuses(err error, kind problem.Kind, text string) {
	w.t.Helper()
	if !problem.Is(err, kind) || !strings.Contains(err.Error(), text) {
		w.t.Errorf("got %v, want a problem of kind %s with %q", err, kind, text)
	}
}

func (w *world) commit(entry *berthv1.LogEntry) error {
	_, err := w.Propose(w.t.Context(), func(e *berthv1.LogEntry) { e.Fact = entry.Fact })
	return err
}

func (w *world) upload(repo berthv1.StoreImage, content string) error {
	u, err := w.Upload(repo, "", w.limits)
	if err != nil {
		return err
	}
	if _, err := u.Write([]byte(content)); err != nil {
		u.Discard()
		return err
	}
	return u.Commit(w.t.Context(), digest.FromString(content).String())
}

func (w *world) blob(mediaType, content string) ocispec.Descriptor {
	w.t.Helper()
	w.must(w.upload(app, content))
	return ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromString(content), Size: int64(len(content))}
}

func (w *world) tryPut(ref berthv1.StoreImage, mediaType string, fields map[string]any) (ocispec.Descriptor, error) {
	fields["schemaVersion"] = 2
	data, _ := json.Marshal(fields)
	_, err := w.PutManifest(w.t.Context(), ref, ocirepo.NewManifest(mediaType, data), w.limits)
	return ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}, err
}

func (w *world) put(name, mediaType string, fields map[string]any) ocispec.Descriptor {
	w.t.Helper()
	d, err := w.tryPut(named(name), mediaType, fields)
	w.must(err)
	return d
}

// image pushes an image with a layer of its own. All images share their config.
func (w *world) image(name, layer string) ocispec.Descriptor {
	w.t.Helper()
	return w.put(name, ocispec.MediaTypeImageManifest, map[string]any{
		"config": w.blob(ocispec.MediaTypeImageConfig, `{"os":"linux","architecture":"amd64"}`),
		"layers": []any{w.blob(ocispec.MediaTypeImageLayer, layer)},
	})
}

func (w *world) index(name string, images ...ocispec.Descriptor) ocispec.Descriptor {
	w.t.Helper()
	return w.put(name, ocispec.MediaTypeImageIndex, map[string]any{"manifests": images})
}

// sign attaches two signatures, as a referrer and under cosign's tag.
func (w *world) sign(image ocispec.Descriptor) []ocispec.Descriptor {
	w.t.Helper()
	config, layers := w.blob(ocispec.MediaTypeEmptyJSON, "{}"), []any{w.blob("signature", "signed "+image.Digest.String())}
	return []ocispec.Descriptor{
		w.put("app", ocispec.MediaTypeImageManifest, map[string]any{"config": config, "layers": layers, "subject": image}),
		w.put("app:sha256-"+image.Digest.Encoded()+".sig", ocispec.MediaTypeImageManifest, map[string]any{"config": config, "layers": layers}),
	}
}

func jobWith(image string) *berthv1.Job {
	config, _ := structpb.NewStruct(map[string]any{"image": image})
	return &berthv1.Job{Namespace: "shop", Name: "web", Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "container", Config: config}}}}}
}

func (w *world) register(job *berthv1.Job) error {
	job.Version = w.Store.View().Job("shop", "web").GetVersion() + 1
	return w.commit(&berthv1.LogEntry{Fact: &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: job}}})
}

func (w *world) run(name string) {
	w.t.Helper()
	job, err := Pin(w.Store.View(), jobWith(named(name).String()))
	w.must(err)
	w.must(w.register(job))
}

func (w *world) delete(name string, only bool) error {
	_, err := w.Delete(w.t.Context(), named(name), only)
	return err
}

// has checks that the repository has exactly these manifests, and exactly the blobs that they list.
func (w *world) has(manifests ...ocispec.Descriptor) {
	w.t.Helper()
	var want, got, listed, blobs []string
	for _, d := range manifests {
		want = append(want, d.Digest.String())
	}
	for i := range w.Store.View().ContainerImages("shop", "app") {
		got, listed = append(got, i.GetDigest()), append(listed, i.GetBlobs()...)
	}
	for b := range w.Store.View().ImageBlobs("shop", "app") {
		blobs = append(blobs, b.GetDigest())
	}
	slices.Sort(want)
	slices.Sort(listed)
	if !slices.Equal(got, want) || !slices.Equal(slices.Compact(listed), blobs) {
		w.t.Fatalf("manifests %.12q, want %.12q; blobs %.12q, want %.12q", got, want, blobs, listed)
	}
}

func TestDeleteTakesOnlyWhatNothingElseNeeds(t *testing.T) {
	w := newWorld(t)
	shared, own, tagged, run := w.image("app", "shared"), w.image("app", "own"), w.image("app:arm", "tagged"), w.image("app", "run")
	one, two := w.index("app:1", shared, own, tagged, run), w.index("app:2", shared)
	w.index("app:latest", shared, own, tagged, run)
	signatures := w.sign(one)
	w.run("app@" + run.Digest.String())

	w.refuses(w.delete("app@"+own.Digest.String(), false), problem.Conflict, "is a part of image")
	_, err := w.DeleteBlob(t.Context(), named("app@"+digest.FromString("own").String()))
	w.refuses(err, problem.Conflict, "is a part of image")
	w.must(w.delete("app:latest", false))
	w.has(append(signatures, shared, own, tagged, run, one, two)...)
	w.must(w.delete("app:1", false))
	w.has(shared, tagged, run, two)
	w.refuses(w.delete("app", false), problem.Conflict, "needed by job web v1")
	w.has(shared, tagged, run, two)

	var snapshot bytes.Buffer
	w.must(w.Store.View().Write(&snapshot))
	restored, err := state.Read(&snapshot)
	w.must(err)
	if view := restored.View(); !bytes.Equal(view.Hash(), w.Store.View().Hash()) || view.ContainerImage(named("app:2")) == nil ||
		!view.HasContainerContent(digest.FromString("run").String()) || view.HasContainerContent(digest.FromString("own").String()) {
		t.Error("the snapshot does not have the repository's content")
	}
}

func TestRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var all, kept []ocispec.Descriptor
		for i := range 7 { // six lose the tag
			image := w.image("app", fmt.Sprint("layer ", i))
			index := w.index("app:latest", image)
			parts := append(w.sign(index), image, index)
			if all = append(all, parts...); i != 1 && i != 2 {
				kept = append(kept, parts...)
			}
			if i == 0 || i == 6 { // version 1 is only in the job's history
				w.run("app")
			}
			time.Sleep(time.Minute)
		}
		byDigest := w.image("app", "never tagged")
		log := slog.New(slog.DiscardHandler)
		w.must(w.expire(t.Context(), log, time.Now().Add(grace-time.Hour)))
		w.has(append(all, byDigest)...)

		w.blob("", "of an unfinished push")
		time.Sleep(grace + time.Minute)
		recent := w.blob("", "of a running push")
		w.must(w.expire(t.Context(), log, time.Now()))
		_, err := w.DeleteBlob(t.Context(), named("app@"+recent.Digest.String()))
		w.must(err)
		w.has(append(kept, byDigest)...)
	})
}

// The FSM decides the races between a deletion and a submission or a push.
func TestRaces(t *testing.T) {
	w := newWorld(t)
	image := w.image("app:1", "one")
	planned := load(w.Store.View(), app)
	removal, err := planned.plan(named("app:1"), false)
	w.must(err)
	w.image("app:2", "one")
	w.refuses(w.remove(t.Context(), planned, removal), problem.Conflict, "changed during the deletion")

	job, err := Pin(w.Store.View(), jobWith("images.berth/shop/app:1"))
	w.must(err)
	w.must(w.delete("app", false))
	w.refuses(w.register(job), problem.NotFound, "not found")

	w.image("app:1", "one")
	planned = load(w.Store.View(), app)
	w.must(w.register(job))
	w.refuses(w.remove(t.Context(), planned, removal), problem.Conflict, "needed by job web v1")
	w.has(image)
}

func TestDeleteLargeRepository(t *testing.T) {
	w := newWorld(t)
	for i := range 3 * removalBatch {
		w.must(w.change(t.Context(), app, blobAdded(digest.FromString(fmt.Sprint(i)).String(), 1)))
	}
	w.index("app:1", w.image("app", "one"))
	deleteNamespace := &berthv1.LogEntry{Fact: &berthv1.LogEntry_NamespaceDeleted{NamespaceDeleted: &berthv1.NamespaceDeleted{Name: "shop"}}}
	w.refuses(w.commit(deleteNamespace), problem.Conflict, "still has container images")
	w.must(w.delete("app", false))
	w.has()
	w.blob("", "left over")
	w.must(w.commit(deleteNamespace))
	w.has()
}

func TestPin(t *testing.T) {
	w := newWorld(t)
	image := w.image("app:latest", "one")
	signature := w.sign(image)[0]
	sent := jobWith("images.berth/shop/app")
	job, err := Pin(w.Store.View(), sent)
	w.must(err)
	pinned, _ := job.Groups[0].Tasks[0].StoreImage()
	if original, _ := sent.Groups[0].Tasks[0].StoreImage(); pinned != named("app:latest@"+image.Digest.String()) || original != app {
		t.Errorf("pinned %s, and left %s", pinned, original)
	}
	for name, want := range map[string]string{
		"shop/app:2": "not found", "app:1": "lacks a namespace", "rival/app": "cannot use an image of namespace", "shop/app:${meta.tag}": "interpolated",
		"shop/other@" + image.Digest.String(): "not found", "shop/app@" + signature.Digest.String(): "is an artifact", "shop/app@sha256:1": "hex digits",
	} {
		if _, err := Pin(w.Store.View(), jobWith("images.berth/"+name)); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "config.image") {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}

func TestManifestCannotListForeignBlobs(t *testing.T) {
	w := newWorld(t)
	secret := w.blob(ocispec.MediaTypeImageConfig, "{}")
	rival := berthv1.StoreImage{Namespace: "rival", Repository: "app"}
	_, err := w.tryPut(rival, ocispec.MediaTypeImageManifest, map[string]any{"config": secret})
	w.refuses(err, problem.Invalid, "not in the repository")
	secret.Size++
	_, err = w.tryPut(app, ocispec.MediaTypeImageManifest, map[string]any{"config": secret})
	w.refuses(err, problem.Invalid, "3 bytes instead of 2")
}

func TestLimits(t *testing.T) {
	w := newWorld(t)
	w.limits = &berthv1.Limits{MaxImageStorageMib: new(uint64(1)), MaxCount: map[string]string{"image": "1"}}
	large := strings.Repeat("x", 400<<10)
	image := w.image("app:1", large)
	w.image("app:2", large)
	_, err := w.tryPut(app, ocispec.MediaTypeImageIndex, map[string]any{"manifests": []any{image}})
	w.refuses(err, problem.Exhausted, `limit of 1 for the kind "image"`)

	open, err := w.Upload(app, "", w.limits)
	w.must(err)
	_, err = open.Write([]byte(large))
	w.must(err)
	w.refuses(w.upload(app, large+"y"), problem.Exhausted, "limit of 1 MiB")
	open.Discard()
	w.must(w.upload(app, large+"y"))
	w.refuses(w.upload(app, large+"z"), problem.Exhausted, "limit of 1 MiB")
	w.must(w.upload(berthv1.StoreImage{Namespace: "rival", Repository: "app"}, large+"z"))
}

func TestUploadsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var id string
		for range maxUploads {
			u, err := w.Upload(app, "", nil)
			w.must(err)
			id = u.ID
			u.Release()
		}
		w.refuses(w.upload(app, "more"), problem.Exhausted, "unfinished uploads")
		_, err := w.Upload(berthv1.StoreImage{Namespace: "rival", Repository: "app"}, id, nil)
		w.refuses(err, problem.NotFound, "push the image again")
		held, err := w.Upload(app, id, nil)
		w.must(err)
		_, err = w.Upload(app, id, nil)
		w.refuses(err, problem.Conflict, "another request")

		time.Sleep(uploadTimeout)
		synctest.Wait()
		w.refuses(held.Commit(t.Context(), digest.FromString("other").String()), problem.Invalid, "digest mismatch")
		if left, err := os.ReadDir(filepath.Join(w.dir, "temp")); err != nil || len(left) > 0 {
			t.Errorf("%d files are left: %v", len(left), err)
		}
		w.has()
	})
}
