package disks

import (
	"bytes"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// note returns the description of an allocation's volume. o may be nil.
func (r *record) note(o *Owner) *berthv1.FoundInstanceVolume {
	i := &berthv1.InstanceVolume{
		Job: r.Job, Group: r.Group, Index: r.Index, AllocId: r.ID, AllocCreateTime: timestamppb.New(r.Created),
		CopiedTo: r.CopiedTo, Reason: fmt.Sprintf("%.80s", r.Reason), Discarded: r.Discard,
	}
	if r.Retention != nil {
		i.Retention = durationpb.New(*r.Retention)
	}
	for _, s := range r.Shared {
		if s.Task == "" {
			s.Task, _ = url.PathUnescape(filepath.Base(s.Place)) // no task has the result of an error
		}
		i.Shared = append(i.Shared, &berthv1.SharedDirectory{Storage: s.Storage, Task: s.Task, Path: s.Place, Holder: s.Alloc})
	}
	n := &berthv1.FoundInstanceVolume{Id: r.Volume, Namespace: r.Namespace, NamespaceId: r.NamespaceID, Instance: i}
	if !r.Expires.IsZero() {
		n.ExpireTime = timestamppb.New(r.Expires)
	}
	n.Provisional = o != nil && (o.Alloc.GetCanary() || o.Alloc.GetIncoming() && !o.ran())
	return n
}

// recycledNote returns the description of a new volume for data that is taken out of an allocation's.
func (r *record) recycledNote(reason string) *berthv1.FoundInstanceVolume {
	n := r.note(nil)
	n.Id, n.ExpireTime = uuid.NewString(), timestamppb.New(r.expiry())
	n.Instance.Reason, n.Instance.Released, n.Instance.Shared, n.Instance.CopiedTo = reason, true, nil, ""
	return n
}

// maxOriginBytes keeps a note within the size that the servers accept.
const maxOriginBytes = 4 << 10

// asInstanceDisk describes a disk. If its origin is too long, only berth recycle restore brings it back.
func asInstanceDisk(d berthv1.PersistentDisk, set string) *berthv1.InstanceDisk {
	if len(d.Image)+len(d.Checksum)+len(set) > maxOriginBytes {
		d.Image, d.Checksum, set = "", "", ""
	}
	return &berthv1.InstanceDisk{Task: d.Task, Name: d.Name, Image: d.Image, Checksum: d.Checksum, Set: set}
}

// writeNote stores the description of a volume, unless it is unchanged.
func (m *Manager) writeNote(n *berthv1.FoundInstanceVolume) error {
	path := m.volumes.NotePath(image(n.GetId()))
	text, err := protojson.Marshal(n)
	if stored, _ := os.ReadFile(path); err != nil || bytes.Equal(stored, text) {
		return err
	}
	if err := persist.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, text, 0o600, atomicfile.SyncDir)
}

// readNote returns the description of a volume. A damaged note has no details, so that its data is still reported.
func (m *Manager) readNote(id string) *berthv1.FoundInstanceVolume {
	n := &berthv1.FoundInstanceVolume{}
	text, err := os.ReadFile(m.volumes.NotePath(image(id)))
	if err != nil || (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, n) != nil {
		n = &berthv1.FoundInstanceVolume{Instance: &berthv1.InstanceVolume{Reason: "unreadable record"}}
	}
	n.Id = id
	return n
}

// recycle makes a directory a new volume, which the next report puts in the recycle bin. The caller holds m.mu.
func (m *Manager) recycle(n *berthv1.FoundInstanceVolume, dir string) error {
	defer m.ScheduleReport()
	if err := m.writeNote(n); err != nil {
		return err
	}
	m.cfg.Log.Info("moving disks to the recycle bin", "id", n.GetId(), "job", n.GetInstance().GetJob(), "reason", n.GetInstance().GetReason())
	return m.volumes.Import(image(n.GetId()), dir)
}

// Retain moves a persistent directory that was unpacked from a backup into the bin. d names its
// instance and the reason. data must be on the file system of the agent's data directory.
func (m *Manager) Retain(d *berthv1.RetainedDisk, data string) (id string, _ error) {
	owner := &record{Namespace: d.GetNamespace(), Job: d.GetJob(), Group: d.GetGroup(), Index: d.GetIndex(), Created: time.Now()}
	n := owner.recycledNote(d.GetReason())
	if err := os.Chmod(data, 0o777); err != nil { // as in createDataDir
		return "", err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return n.GetId(), m.recycle(n, data)
}
