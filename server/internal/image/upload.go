package image

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagequota"
	"github.com/berthd/berth/server/internal/image/imagestore"
	"github.com/berthd/berth/server/internal/security/acl"
)

const (
	// quotaInterval is the number of bytes after which an upload reads its namespace's usage again.
	quotaInterval = 16 << 20
	// unusedLifetime is how long an expiring image waits for a job to use it.
	unusedLifetime = 15 * time.Minute
)

// inFlight counts the bytes of unfinished uploads by namespace, so that concurrent uploads share a quota.
type inFlight struct {
	mu    sync.Mutex
	bytes map[string]int64
}

// add returns the namespace's new total.
func (f *inFlight) add(namespace string, n int64) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	total := f.bytes[namespace] + n
	if f.bytes[namespace] = total; total == 0 {
		delete(f.bytes, namespace)
	}
	return total
}

// Upload stores files as images of one namespace, or as shared images. It runs on the leader, and is not
// safe for concurrent use.
type Upload struct {
	// ExpireUnused deletes a namespace's images after unusedLifetime, unless a job has used them.
	ExpireUnused bool
	// CreateOnly refuses the names that existing images have, instead of superseding those.
	CreateOnly bool

	a         *Service
	namespace *berthv1.Namespace // nil for shared images
	limits    *berthv1.Limits
	operator  bool // the caller has image-write
	files     []*imagestore.Incoming

	reserved, nextCheck int64
	free                uint64
	exceeded            error
}

// NewUpload authorizes the caller to store images. They are shared if the caller has image-write and private
// is not set, because released clients expect that in any namespace. The caller must call Close.
func (a *Service) NewUpload(ctx context.Context, namespace string, private bool) (*Upload, error) {
	if a.Files == nil {
		return nil, problem.New(problem.Unsupported, "", "this server has no image store")
	}
	u := &Upload{a: a, operator: mayPublish(ctx)}
	if u.operator && !private {
		return u, nil
	}
	return u, u.setNamespace(ctx, a.Store.View(), cmp.Or(namespace, fsm.DefaultNamespace))
}

func (u *Upload) setNamespace(ctx context.Context, view *state.View, namespace string) (err error) {
	if err := authorizeWrite(ctx, namespace); err != nil {
		return err
	}
	u.limits = rpc.LimitsOf(ctx, view, namespace)
	u.namespace, err = rpc.FindNamespace(view, namespace)
	return err
}

func mayPublish(ctx context.Context) bool { return rpc.PermissionsOf(ctx).Holds(acl.ImageWrite, "") }

// authorizeWrite requires the capability to change a namespace's images, or the shared ones if it is empty.
func authorizeWrite(ctx context.Context, namespace string) error {
	switch p := rpc.PermissionsOf(ctx); {
	case mayPublish(ctx) && (namespace == "" || p.Allows(acl.Read, namespace)):
	case namespace == "":
		return rpc.CallerOf(ctx).Denied("", acl.ImageWrite, " to change shared images")
	case !p.Allows(acl.ImagePush, namespace):
		return rpc.CallerOf(ctx).Denied("", acl.ImagePush, fmt.Sprintf(" in namespace %q", namespace))
	}
	return nil
}

// Begin starts a file. Its Write fails once the namespace's unfinished uploads exceed its quota.
func (u *Upload) Begin() (*imagestore.Incoming, error) {
	in, err := u.a.Files.Begin()
	if err != nil {
		return nil, err
	}
	in.Quota, u.files = u, append(u.files, in)
	return in, nil
}

// Reserve implements imagestore.Quota.
func (u *Upload) Reserve(n int64) error {
	if u.namespace == nil {
		return nil
	}
	u.reserved += n
	total := uint64(u.a.uploads.add(u.namespace.GetName(), n))
	if u.reserved >= u.nextCheck || total > u.free {
		u.free, u.exceeded = imagequota.Free(u.a.Store.View(), u.namespace.GetName(), u.maxMiB())
		u.nextCheck = u.reserved + quotaInterval
	}
	if total > u.free {
		return u.exceeded
	}
	return nil
}

func (u *Upload) maxMiB() *uint64 {
	switch {
	case u.namespace == nil:
		return nil
	case u.operator && u.ExpireUnused:
		return new(imagequota.Exempt)
	case u.limits == nil:
		return nil
	}
	return u.limits.MaxImageStorageMib
}

// release stops counting the bytes written so far.
func (u *Upload) release() {
	u.a.uploads.add(u.namespace.GetName(), -u.reserved)
	u.reserved, u.nextCheck = 0, 0
}

// Close removes the files that were not registered.
func (u *Upload) Close() {
	for _, in := range u.files {
		in.Abort()
	}
	u.release()
}

// Register commits the files that the images describe, and adds all of the images to the state or
// none. It returns them as stored, in the same order.
func (u *Upload) Register(ctx context.Context, all ...*berthv1.Image) ([]*berthv1.Image, error) {
	if len(all) == 0 {
		return nil, problem.New(problem.Invalid, "image", "there is no disk to store")
	}
	if u.namespace != nil && !u.ExpireUnused && slices.ContainsFunc(all, imagequota.IsClone) {
		return nil, problem.New(problem.Invalid, "name", `in a namespace, image names that start with "clone-" are reserved for the disks of clones`).WithRemedy("choose another name")
	}
	for _, i := range all {
		if err := u.CheckName(i.GetName()); err != nil {
			return nil, err
		}
	}
	cmd, wanted := u.registration(all), map[string]bool{}
	if err := imagequota.Check(u.a.Store.View(), cmd); err != nil { // before a committed file occupies the disk
		return nil, err
	}
	for _, i := range all {
		wanted[i.GetDigest()] = true
	}
	for _, in := range u.files {
		if wanted[in.Digest()] {
			if err := in.Commit(); err != nil {
				return nil, err
			}
		}
	}
	err := u.a.register(ctx, cmd)
	if u.release(); err != nil {
		return nil, err
	}
	stored := make([]*berthv1.Image, len(all))
	for n, i := range all {
		if stored[n], err = findImage(u.a.Store.View(), i.GetNamespace(), i.Ref()); err != nil {
			return nil, err
		}
	}
	// A template is retired first, because it keeps its disks.
	for _, i := range slices.SortedStableFunc(slices.Values(all), func(a, b *berthv1.Image) int { return len(b.GetExtraDisks()) - len(a.GetExtraDisks()) }) {
		if err := u.a.retire(ctx, i.GetNamespace(), i.GetName()); err != nil {
			u.a.Log.Warn("cannot delete the old versions of an image", "namespace", i.GetNamespace(), "image", i.GetName(), "error", err)
		}
	}
	return stored, nil
}

// CheckName returns an error if CreateOnly refuses a name.
func (u *Upload) CheckName(name string) error {
	if !u.CreateOnly {
		return nil
	}
	return imagequota.CheckFree(u.a.Store.View().ResolveImage(u.namespace.GetName(), name))
}

// register commits a registration.
func (a *Service) register(ctx context.Context, cmd *berthv1.ImageRegistered) error {
	_, err := a.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ImageRegistered{ImageRegistered: cmd} })
	return err
}

// registration assigns the images to their owner, and returns their log entry.
func (u *Upload) registration(all []*berthv1.Image) *berthv1.ImageRegistered {
	cmd := &berthv1.ImageRegistered{Image: all[len(all)-1], Others: all[:len(all)-1], NamespaceId: u.namespace.GetId(), MaxMib: u.maxMiB(), CreateOnly: u.CreateOnly}
	if u.namespace != nil && (!u.operator || !u.ExpireUnused) {
		cmd.MaxCount = securitykind.MaxCount(u.limits, "image")
	}
	for _, i := range all {
		i.Namespace, i.ExpireTime = u.namespace.GetName(), nil
		if u.ExpireUnused && u.namespace != nil {
			i.ExpireTime = timestamppb.New(time.Now().Add(unusedLifetime))
		}
	}
	return cmd
}
