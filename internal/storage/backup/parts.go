package backup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The backup of a VM has one part for each disk, and a manifest that names their links and is saved last.
// A part is the backup of a disk volume, so it restores like one. Only the VM's retention deletes it.

const (
	// labelPartOf is the ID of the VM's backup that created a part.
	labelPartOf = "part-of"
	labelVMID   = "vm-id"
	// partPrefix precedes labelID and labelVolume in the tags of a part. Agents below feature level 4 would
	// otherwise delete it among the volume's own backups.
	partPrefix = "vm."
	// orphanAge is how long a part may wait for its manifest, which another node may be about to save.
	orphanAge = 10 * time.Minute
)

// Parts are the parts among the snapshots that have a VM's name.
type Parts struct {
	r *Repository
	// now is the time of all plans, so that the disks' chains have the same shape.
	now time.Time
	// saving lets calls of Save run concurrently. No other method may run meanwhile.
	saving sync.Mutex
	all    []Snapshot
	index  links
}

// PartsIn returns the parts in the result of AllSnapshots.
func (r *Repository) PartsIn(all []Snapshot) *Parts {
	all = slices.DeleteFunc(slices.Clone(all), func(s Snapshot) bool { return s.Labels[labelPartOf] == "" })
	return &Parts{r: r, now: time.Now(), all: all, index: linksOf(all)}
}

// Plan plans the next part with the disk that has a volume's ID.
func (p *Parts) Plan(vmID, volumeID string, size int64, policy *berthv1.BackupPolicy) Plan {
	earlier := slices.DeleteFunc(slices.Clone(p.all), func(s Snapshot) bool {
		return s.Foreign || s.Damaged || s.Labels[labelVMID] != vmID || s.Labels[labelID] != volumeID
	})
	return planDisk(earlier, bytesize.CeilMiB(size), policy, p.now)
}

// Save stores a file of b as a part, and completes the file's entry. It returns the ID of the backup
// that created the part's parent, or "" if the part is full.
func (p *Parts) Save(ctx context.Context, b *berthv1.Backup, file *berthv1.BackupDisk, d *Disk, plan Plan) (parent string, err error) {
	labels := Labels{LabelVM: b.GetMachine(), labelVMID: b.GetVmId(), labelPartOf: b.GetId(), labelID: file.GetVolumeId(), labelContent: contentDisk}
	if err := labels.describeVolume(file.GetVolume(), bytesize.CeilMiB(d.Size), settingsOf(file.GetSettings())); err != nil {
		return "", err
	}
	id, added, err := p.r.saveTracked(ctx, labels, d, plan, true)
	if err != nil {
		return "", err
	}
	p.saving.Lock()
	defer p.saving.Unlock()
	s := Snapshot{ID: id, Time: plan.at, Labels: labels}
	p.all, p.index[plan.Link] = append(p.all, s), s
	file.Link, file.Size = plan.Link, added
	return p.index[labels[labelParent]].Labels[labelPartOf], nil
}

// Find returns the part with a link, if its chain is complete.
func (p *Parts) Find(link string) (*Found, error) {
	s, ok := p.index[link]
	chain := p.index.chain(s)
	if !ok || chain[0].Labels[labelParent] != "" {
		return nil, problem.New(problem.NotFound, "backup", "the data of a disk has been deleted from the repository").WithRemedy("use another backup")
	}
	return &Found{VolumeBackup: s.backup(), r: p.r, snapshot: s, chain: chain}, nil
}

// needed returns the links of the parts that restore backups.
func (p *Parts) needed(backups []*berthv1.Backup) map[string]bool {
	needed := map[string]bool{}
	for _, b := range backups {
		for _, f := range b.Files() {
			for s, ok := p.index[f.GetLink()]; ok && !needed[s.Labels[labelLink]]; s, ok = p.index[s.Labels[labelParent]] {
				needed[s.Labels[labelLink]] = true
			}
		}
	}
	return needed
}

// Expire returns the snapshots of a VM's parts that the kept backups do not need. It spares each
// expired backup whose deletion would free nothing, and returns the others.
func (p *Parts) Expire(vmID string, kept, expired []*berthv1.Backup, now time.Time) (deleted []*berthv1.Backup, snapshots []string) {
	needed, ofDeleted := p.needed(kept), map[string]bool{}
	for _, b := range expired {
		created := slices.ContainsFunc(b.Files(), func(f *berthv1.BackupDisk) bool { return p.index[f.GetLink()].Labels[labelPartOf] == b.GetId() })
		if !created || slices.ContainsFunc(b.Files(), func(f *berthv1.BackupDisk) bool { return f.GetLink() != "" && !needed[f.GetLink()] }) {
			deleted, ofDeleted[b.GetId()] = append(deleted, b), true
		}
	}
	for _, s := range p.all {
		settled := ofDeleted[s.Labels[labelPartOf]] || now.Sub(s.Time) > orphanAge
		if settled && !s.Foreign && s.Labels[labelVMID] == vmID && !needed[s.Labels[labelLink]] {
			snapshots = append(snapshots, s.ID)
		}
	}
	return deleted, snapshots
}

// Of returns the snapshots of the parts that a backup has created.
func (p *Parts) Of(id string) (snapshots []string) {
	for _, s := range p.all {
		if s.Labels[labelPartOf] == id && !s.Foreign {
			snapshots = append(snapshots, s.ID)
		}
	}
	return snapshots
}
