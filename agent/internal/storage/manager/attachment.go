package manager

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/stack"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	recordFile = "record.json"
	// readOnlySuffix follows the volume's key in the name of a read-only attachment.
	readOnlySuffix = ".ro"
	// orderSuffix follows the lock in the name of an attachment that serves an order.
	orderSuffix = ".order"
	// cleanupTimeout limits the undoing of an operation whose context was cancelled.
	cleanupTimeout = 3 * time.Minute
)

// attachment is the record of a volume's use on this node. The holder of its lock may change it.
type attachment struct {
	// Access is the encoded VolumeAccess, which includes secrets.
	Access []byte
	Image  storage.Image
	Use    storage.Use
	Device storage.Device
	// Lock is the key of the lock that guards the attachment.
	Lock string
	// Users maps allocations to their claims. It is nil if the attachment serves an order.
	Users map[string]Claim
	// Ready is set once the attachment is complete.
	Ready bool
	// Lost is why the attachment has failed permanently.
	Lost string
	// Clients are this node's clients; see storage.ClientLister. While Searching is set, a client that
	// is not in Foreign is taken for this node's. Unreported is set until the servers know all Clients.
	Clients, Foreign      []string
	Searching, Unreported bool
	// Restriction is set while a shared volume is read-only because it exceeds its size.
	Restriction *restriction

	volume *volume
}

func (m *Manager) attachmentDir(name string) string {
	return filepath.Join(m.cfg.RunDir, "volumes", name)
}

func (a *attachment) name() string { return filepath.Base(a.Use.Dir) }

// newAttachment returns an attachment that is neither saved nor attached.
func (m *Manager) newAttachment(v *volume, name, lock string, use storage.Use) *attachment {
	use.Dir = m.attachmentDir(name)
	return &attachment{Image: v.image, Use: use, Lock: lock, volume: v}
}

// load returns an attachment, or nil.
func (m *Manager) load(name string) (*attachment, error) {
	data, err := os.ReadFile(filepath.Join(m.attachmentDir(name), recordFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	a, access := &attachment{}, &berthv1.VolumeAccess{}
	if err = json.Unmarshal(data, a); err == nil {
		err = proto.Unmarshal(a.Access, access)
	}
	if err == nil {
		a.volume, err = m.resolve(access)
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", filepath.Join(m.attachmentDir(name), recordFile), err)
	}
	a.volume.image = a.Image
	return a, nil
}

// attachments returns the attachments whose names start with prefix, and an error for unreadable ones.
func (m *Manager) attachments(prefix string) (all []*attachment, err error) {
	entries, _ := os.ReadDir(m.attachmentDir("")) // missing before the first attachment
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			a, failure := m.load(e.Name())
			if err = errors.Join(err, failure); a != nil {
				all = append(all, a)
			}
		}
	}
	return all, err
}

func (a *attachment) save() (err error) {
	a.Image = a.volume.image
	if a.Access, err = proto.Marshal(a.volume.access); err != nil {
		return err
	}
	data, err := json.Marshal(a)
	if err == nil {
		err = os.MkdirAll(a.Use.Dir, 0o711) // an unprivileged QEMU opens a hotplugged disk below it
	}
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(a.Use.Dir, recordFile), data, 0o600, atomicfile.NoSync)
}

// stack returns the attachment's layers. Only the volumes of tasks have I/O limits.
func (a *attachment) stack() *stack.Stack {
	v := a.volume
	s := &stack.Stack{Dir: a.Use.Dir, Device: a.Device, Bytes: v.bytes(), ReadOnly: a.Use.ReadOnly, Thick: v.image.Thick}
	s.Directory, s.Confined = v.isTree(), a.Users == nil
	if v.spec.GetEncrypted() {
		s.Key = v.access.GetKey()
	}
	if a.Users != nil {
		s.IOPS, s.BandwidthMiB = v.spec.GetIops(), v.spec.GetBandwidthMib()
	}
	return s
}

// rawStack returns the layers for the stored bytes, without decryption.
func (a *attachment) rawStack() *stack.Stack {
	s := a.stack()
	s.Key, s.Bytes = nil, a.volume.image.Bytes
	return s
}

func (a *attachment) attach(ctx context.Context) (err error) {
	if err := a.save(); err != nil {
		return err
	}
	if a.Device, err = a.volume.backend.Attach(ctx, a.volume.image, a.Use); err != nil {
		return err
	}
	return a.save()
}

// detach undoes everything, and removes the record last.
func (a *attachment) detach(ctx context.Context) error {
	if a.Ready {
		a.Ready = false
		if err := a.save(); err != nil {
			return err
		}
	}
	_ = a.lift(ctx) // for a CSI plugin's own mounts; the others end here
	if err := a.stack().Close(ctx, a.Lost != ""); err != nil {
		return err
	}
	if err := a.volume.backend.Detach(ctx, a.volume.image, a.Use); err != nil {
		return err
	}
	return storage.RemoveDir(a.Use.Dir)
}

// cleanup is detach for a context that may have been cancelled.
func (a *attachment) cleanup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	return a.detach(ctx)
}

// detachInterrupted removes an attachment of withAttachment that a crash has left.
func (m *Manager) detachInterrupted(ctx context.Context, lock string) error {
	old, err := m.load(lock + orderSuffix)
	if old == nil {
		return err
	}
	return old.detach(ctx)
}

// withAttachment attaches a volume for the duration of f. The caller holds the given lock, which
// also names the attachment.
func (m *Manager) withAttachment(ctx context.Context, v *volume, lock string, use storage.Use, f func(*attachment) error) error {
	if err := m.detachInterrupted(ctx, lock); err != nil {
		return err
	}
	a := m.newAttachment(v, lock+orderSuffix, lock, use)
	err := a.attach(ctx)
	if err == nil {
		err = f(a)
	}
	failure := a.cleanup(ctx)
	if failure != nil {
		m.wakeMonitor() // it tries again
	}
	if err != nil {
		return err
	}
	return failure
}

// needDetached refuses an operation on a volume that this node uses. It removes what crashes have
// left. The caller holds the volume's lock.
func (m *Manager) needDetached(ctx context.Context, v *volume) error {
	all, err := m.attachments(v.key)
	for _, a := range all {
		switch {
		case err != nil || a.volume.key != v.key:
		case len(a.Users) > 0 || a.Lock != v.key:
			return problem.New(problem.Unavailable, "", "volume %s is in use on node %s", v.image.Label, m.cfg.NodeName)
		default:
			err = a.detach(ctx)
		}
	}
	return err
}
