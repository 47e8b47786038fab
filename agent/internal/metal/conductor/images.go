package conductor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/berthd/berth/agent/internal/metal/image"
	"github.com/berthd/berth/agent/internal/metal/netboot"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type fetchFunc = func(ctx context.Context, image *berthv1.Image, disk bool) (path string, release func(), err error)

// images shares disk images between operations, so that each is fetched and indexed once.
type images struct {
	fetch fetchFunc
	wg    sync.WaitGroup

	mu   sync.Mutex
	open map[string]*sharedImage // by digest
}

type sharedImage struct {
	users  int // guarded by images.mu
	close  context.CancelFunc
	ready  chan struct{} // closed once source or err is set
	source *image.Source
	err    error
}

func newImages(fetch fetchFunc) *images {
	return &images{fetch: fetch, open: map[string]*sharedImage{}}
}

// acquire returns an image's source, which stays open until release is called.
func (i *images) acquire(ctx context.Context, img *berthv1.Image) (source *image.Source, release func(), err error) {
	i.mu.Lock()
	s := i.open[img.GetDigest()]
	if s == nil {
		imageCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		s = &sharedImage{close: cancel, ready: make(chan struct{})}
		i.open[img.GetDigest()] = s
		i.wg.Go(func() { i.holdOpen(imageCtx, s, img) })
	}
	s.users++
	i.mu.Unlock()
	release = func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		if s.users--; s.users == 0 {
			delete(i.open, img.GetDigest())
			s.close()
		}
	}
	select {
	case <-s.ready:
		err = s.err
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		release()
		return nil, nil, err
	}
	return s.source, release, nil
}

// holdOpen opens an image and closes it when its last user has released it.
func (i *images) holdOpen(ctx context.Context, s *sharedImage, img *berthv1.Image) {
	path, release, err := i.fetch(ctx, img, true)
	if err == nil {
		defer release()
		s.source, err = image.Open(ctx, path)
	}
	s.err = err
	close(s.ready)
	if err == nil {
		<-ctx.Done()
		s.source.Close()
	}
}

// wait returns once every released image is closed.
func (i *images) wait() { i.wg.Wait() }

// content is the source of a deployment: a disk image, or the paths of an installer's kernel and
// initrd.
type content struct {
	source         *image.Source
	kernel, initrd string
	releases       []func()
}

func (c *content) release() {
	for _, release := range c.releases {
		release()
	}
	*c = content{}
}

// fetch downloads and checks the deployment's content before the machine is changed. Later steps
// call it again, because the operation may have been resumed by another conductor process.
func (o *operation) fetch(ctx context.Context) (evidence string, err error) {
	img, load := o.order.GetImage(), o.fetchDisk
	if o.installer() != nil {
		img, load = o.order.GetKernel(), o.fetchInstaller
	}
	if img == nil {
		return "", problem.New(problem.NotFound, "", "the job's image is not in the cluster's store").WithRemedy("import it with: berth image import")
	}
	if len(o.content.releases) == 0 {
		err = load(ctx)
	}
	if err == nil {
		return fmt.Sprintf("%s@%.19s", img.GetName(), img.GetDigest()), nil
	}
	o.content.release()
	p := problem.From(err)
	if errors.Is(err, context.DeadlineExceeded) {
		p = problem.New(problem.Timeout, "", "image %s was not fetched within %s", img.GetName(), o.stepElapsed())
	}
	if p.Remedy == "" {
		return "", problem.New(p.Kind, "", "%s", p.Reason).WithRemedy("check the conductor's free disk space, or import the image again")
	}
	return "", p
}

func (o *operation) fetchDisk(ctx context.Context) error {
	root, err := o.rootDisk()
	if err != nil {
		return err
	}
	source, release, err := o.c.images.acquire(ctx, o.order.GetImage())
	if err != nil {
		return err
	}
	o.content = content{source: source, releases: []func(){release}}
	if size := source.Image().Size; size > root.Size {
		return problem.New(problem.Invalid, "", "the root disk (%s) is too small: the image needs %d bytes", root, size).
			WithRemedy("set root_disk.min_size in the job, or use a smaller image")
	}
	return nil
}

func (o *operation) fetchInstaller(ctx context.Context) error {
	longestAddress := netip.AddrFrom4([4]byte{255, 255, 255, 255})
	if err := netboot.CheckCmdline(o.installerCmdline(o.boot.id, longestAddress)); err != nil {
		return err
	}
	for path, img := range map[*string]*berthv1.Image{&o.content.kernel: o.order.GetKernel(), &o.content.initrd: o.order.GetInitrd()} {
		if img == nil {
			continue
		}
		local, release, err := o.c.images.fetch(ctx, img, false)
		if err != nil {
			return err
		}
		*path, o.content.releases = local, append(o.content.releases, release)
	}
	return nil
}
