package registry

import (
	"cmp"
	"context"
	"crypto/rand"
	"time"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagestore"
)

const (
	// uploadTimeout is how long an upload is kept between two requests.
	uploadTimeout = 10 * time.Minute
	// maxUploads bounds the open uploads of a namespace.
	maxUploads = 128
)

// Upload is a blob that is being received. It exists only on the leader's disk. One caller at a time
// holds it, and must call Release, Discard or Commit.
type Upload struct {
	ID string

	registry *Registry
	repo     berthv1.StoreImage
	file     *imagestore.Incoming
	// allowed is the limit minus the namespace's usage when the upload was acquired, or -1.
	allowed int64
	limits  *berthv1.Limits

	// Guarded by the registry's mutex.
	size int64
	idle *time.Timer // nil while a caller holds the upload
}

// Upload acquires the upload with the ID, or starts one if id is empty.
func (r *Registry) Upload(repo berthv1.StoreImage, id string, limits *berthv1.Limits) (*Upload, error) {
	view := r.Store.View()
	if err := r.checkPush(view, repo); err != nil {
		return nil, err
	}
	acquire := r.resume
	if id == "" {
		acquire = r.begin
	}
	u, err := acquire(repo, cmp.Or(id, rand.Text()))
	if err != nil {
		return nil, err
	}
	if u.limits, u.allowed = limits, -1; maxBytes(limits) >= 0 {
		used, _ := Usage(view, repo.Namespace)
		u.allowed = max(maxBytes(limits)-int64(used), 0)
	}
	return u, nil
}

func (r *Registry) checkPush(view *state.View, ref berthv1.StoreImage) error {
	if r.Files == nil {
		return errNoStore()
	}
	if err := CheckName(ref); err != nil {
		return err
	}
	if view.Namespace(ref.Namespace) == nil {
		return problem.New(problem.NotFound, "namespace", "namespace %q not found", ref.Namespace).
			WithRemedy("create it with %s; in a push, the repository's name starts with the namespace", problem.Command("berth namespace apply"))
	}
	return nil
}

func (r *Registry) begin(repo berthv1.StoreImage, id string) (*Upload, error) {
	file, err := r.Files.Files().Begin()
	if err != nil {
		return nil, err
	}
	u := &Upload{ID: id, registry: r, repo: repo, file: file}
	r.mu.Lock()
	n, _ := r.inFlight(repo.Namespace)
	if r.uploads == nil {
		r.uploads = map[string]*Upload{}
	}
	if n < maxUploads {
		r.uploads[id] = u
	}
	r.mu.Unlock()
	if n >= maxUploads {
		file.Abort()
		return nil, problem.New(problem.Exhausted, "", "namespace %q has %d unfinished uploads", repo.Namespace, n).
			WithRemedy("retry when they have finished; idle uploads expire after %s", uploadTimeout)
	}
	return u, nil
}

func (r *Registry) resume(repo berthv1.StoreImage, id string) (*Upload, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.uploads[id]
	switch {
	case u != nil && u.repo == repo && u.idle == nil:
		return nil, problem.New(problem.Conflict, "offset", "another request is writing to the upload")
	case u == nil || u.repo != repo || !u.idle.Stop():
		return nil, problem.New(problem.NotFound, "upload_id", "the upload was interrupted, has expired, or was started under another leader").WithRemedy("push the image again")
	}
	u.idle = nil
	return u, nil
}

// inFlight returns the number and total size of a namespace's uploads. The caller holds r.mu.
func (r *Registry) inFlight(namespace string) (n int, bytes int64) {
	for _, u := range r.uploads {
		if u.repo.Namespace == namespace {
			n, bytes = n+1, bytes+u.size
		}
	}
	return n, bytes
}

// Size returns the number of bytes received.
func (u *Upload) Size() int64 { return u.file.Size() }

// Write appends to the upload. All uploads of a namespace count against its limit together.
func (u *Upload) Write(p []byte) (int, error) {
	r := u.registry
	r.mu.Lock()
	u.size += int64(len(p))
	_, pending := r.inFlight(u.repo.Namespace)
	r.mu.Unlock()
	if u.allowed >= 0 && len(p) > 0 && pending > u.allowed {
		return 0, errLimit(u.repo.Namespace, u.limits)
	}
	return u.file.Write(p)
}

// Release keeps the upload for a later request.
func (u *Upload) Release() {
	u.registry.mu.Lock()
	defer u.registry.mu.Unlock()
	u.idle = time.AfterFunc(uploadTimeout, u.Discard)
}

// Discard deletes the upload.
func (u *Upload) Discard() {
	u.registry.mu.Lock()
	delete(u.registry.uploads, u.ID)
	u.registry.mu.Unlock()
	u.file.Abort()
}

// Commit ends the upload, and adds its content to the repository if it has the digest.
func (u *Upload) Commit(ctx context.Context, digest string) error {
	defer u.Discard()
	if err := ocirepo.CheckDigest(digest); err != nil {
		return err
	}
	if got := u.file.Digest(); got != digest {
		return problem.New(problem.Invalid, "digest", "digest mismatch: received %d bytes with digest %s, expected %s", u.Size(), got, digest)
	}
	return u.registry.store(ctx, u.repo, u.file, u.limits, blobAdded(digest, uint64(u.Size())))
}

func blobAdded(digest string, size uint64) *berthv1.RegistryChanged {
	return &berthv1.RegistryChanged{Change: &berthv1.RegistryChanged_BlobAdded{BlobAdded: &berthv1.ImageBlob{Digest: digest, Size: size}}}
}

// store makes a file durable, and then commits the change that names it.
func (r *Registry) store(ctx context.Context, repo berthv1.StoreImage, file *imagestore.Incoming, limits *berthv1.Limits, c *berthv1.RegistryChanged) error {
	if err := checkUsage(r.Store.View(), repo.Namespace, limits, file.Digest(), uint64(file.Size())); err != nil {
		return err
	}
	if err := file.Commit(); err != nil {
		return err
	}
	if err := r.Files.Replicate(ctx, file.Digest()); err != nil {
		return err
	}
	return r.change(ctx, repo, c)
}

// Mount adds the blob with ref's digest from another repository of the same namespace.
func (r *Registry) Mount(ctx context.Context, ref berthv1.StoreImage, from string) (*berthv1.ImageBlob, error) {
	view := r.Store.View()
	if err := r.checkPush(view, ref); err != nil {
		return nil, err
	}
	blob, content, err := r.Blob(ctx, berthv1.StoreImage{Namespace: ref.Namespace, Repository: from, Digest: ref.Digest}, 0)
	if err != nil {
		return nil, err
	}
	_ = content.Close()
	if err := checkUsage(view, ref.Namespace, nil, ref.Digest, 0); err != nil {
		return nil, err
	}
	return blob, r.change(ctx, ref, blobAdded(ref.Digest, blob.GetSize()))
}

// Close discards the uploads that no caller holds.
func (r *Registry) Close() {
	var idle []*Upload
	r.mu.Lock()
	for _, u := range r.uploads {
		if u.idle != nil && u.idle.Stop() {
			idle = append(idle, u)
		}
	}
	r.mu.Unlock()
	for _, u := range idle {
		u.Discard()
	}
}
