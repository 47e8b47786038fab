package virtual

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (v *volume) ref(item string) *berthv1.VolumeRef {
	return &berthv1.VolumeRef{Namespace: v.owner.namespace, Name: v.name, Item: item}
}

func (m *volumeModel) anyPool() string { return pick(m, []string{sharedPool, berthv1.LocalStorage}) }

// freeName returns a name for a new volume. It deletes a volume other than keep if necessary.
func (m *volumeModel) freeName(t *tenant, keep ...*volume) string {
	name := pick(m, slices.DeleteFunc(slices.Clone(volumeNames), func(name string) bool { return slices.Contains(keep, t.volumes[name]) }))
	if v := t.volumes[name]; v != nil {
		m.delete(v, m.rng.IntN(2) == 0)
	}
	return name
}

// create creates a disk that is expected to have a content.
func (m *volumeModel) create(t *tenant, name string, spec *berthv1.VolumeSpec, c content) (*volume, error) {
	spec.Content, spec.Backup = "disk", &berthv1.BackupPolicy{Keep: keptBackups}
	created, err := m.volumes().CreateVolume(m.as(t), &berthv1.CreateVolumeRequest{Namespace: t.namespace, Name: name, Spec: spec})
	if err != nil {
		return nil, err
	}
	t.volumes[name] = &volume{owner: t, name: name, id: created.GetState().GetId(), pool: created.GetState().GetPool(), content: c, snapshots: map[string]*snapshot{}}
	return t.volumes[name], nil
}

func (m *volumeModel) createEmpty(t *tenant, name, pool string) *volume {
	m.t.Helper()
	v, err := m.create(t, name, &berthv1.VolumeSpec{Pool: pool, SizeMib: 1}, content{sizeMiB: 1})
	m.must(nil, err)
	return v
}

// volumeIn returns a volume in a pool, and creates one if there is none.
func (m *volumeModel) volumeIn(t *tenant, pool string) *volume {
	if all := slices.DeleteFunc(t.list(), func(v *volume) bool { return v.pool != pool }); len(all) > 0 {
		return pick(m, all)
	}
	v := m.createEmpty(t, m.freeName(t), pool)
	m.write(v)
	return v
}

func (m *volumeModel) anyVolume(t *tenant) *volume { return m.volumeIn(t, m.anyPool()) }

func (m *volumeModel) delete(v *volume, purge bool) {
	m.t.Helper()
	m.stop(v)
	m.must(m.volumes().DeleteVolume(m.as(v.owner), &berthv1.DeleteVolumeRequest{Namespace: v.owner.namespace, Name: v.name, Purge: purge}))
	delete(v.owner.volumes, v.name)
	if v.destroyed = v.destroyed || purge; !purge {
		v.owner.bin = append(v.owner.bin, v)
	}
}

// recreate replaces a volume with an empty one of the same name, which inherits nothing.
func (m *volumeModel) recreate(t *tenant) {
	old, name := m.anySnapshot(t)
	m.backUp(old)
	m.delete(old, m.rng.IntN(2) == 0)
	v := m.createEmpty(t, old.name, old.pool)
	if _, err := m.volumes().RevertVolume(m.as(t), v.ref(name)); err == nil {
		m.t.Fatalf("the new volume %s has a snapshot of its predecessor", v.name)
	}
	m.write(v)
	for range 2 * keptBackups { // its retention must spare the old backups
		m.backUp(v)
	}
	m.checkBackups(t)
}

// rename gives a volume the name that another has often had. Its snapshots and backups stay with it.
func (m *volumeModel) rename(t *tenant) {
	v, snapshot := m.anySnapshot(t)
	m.backUp(v)
	m.stop(v)
	name := m.freeName(t, v)
	m.must(m.volumes().RenameVolume(m.as(t), &berthv1.RenameVolumeRequest{Namespace: t.namespace, Name: v.name, NewName: name}))
	delete(t.volumes, v.name)
	v.name, t.volumes[name] = name, v
	m.revert(v, snapshot)
	m.backUp(v)
	m.checkBackups(t)
}

func (m *volumeModel) undelete(t *tenant) {
	if len(t.bin) == 0 {
		m.delete(m.anyVolume(t), false)
	}
	v := pick(m, t.bin)
	if namesake := t.volumes[v.name]; namesake != nil {
		m.delete(namesake, false)
	}
	m.must(m.volumes().RestoreVolume(m.as(t), v.ref(v.id)))
	t.volumes[v.name], t.bin = v, slices.DeleteFunc(t.bin, func(other *volume) bool { return other == v })
	m.start(v)
}

func (m *volumeModel) emptyBin(t *tenant) {
	for _, v := range t.bin {
		m.must(berthv1.NewRecycleServiceClient(m.conn()).DeleteRetainedDisk(m.as(t), &berthv1.DeleteRetainedDiskRequest{DiskId: v.id}))
		v.destroyed = true
	}
	t.bin = nil
}

// update changes a volume's settings, and moves it if node is not empty.
func (m *volumeModel) update(v *volume, node string, edit func(*berthv1.VolumeSpec)) {
	m.t.Helper()
	spec := proto.CloneOf(m.record(v).GetSpec())
	edit(spec)
	m.must(m.volumes().UpdateVolume(m.as(v.owner), &berthv1.UpdateVolumeRequest{Namespace: v.owner.namespace, Name: v.name, Spec: spec, Node: node}))
}

func (m *volumeModel) grow(t *tenant) {
	v := m.anyVolume(t)
	v.content.sizeMiB++
	m.update(v, "", func(spec *berthv1.VolumeSpec) { spec.SizeMib = v.content.sizeMiB })
	m.write(v)
}

func (m *volumeModel) move(t *tenant) {
	v, node := m.anyVolume(t), ""
	m.stop(v)
	if v.pool = m.anyPool(); v.pool != sharedPool {
		node = pick(m, m.agents).name
	}
	m.update(v, node, func(spec *berthv1.VolumeSpec) { spec.Pool = v.pool })
	m.start(v)
	for _, name := range slices.Sorted(maps.Keys(v.snapshots)) { // they have moved too
		m.revert(v, name)
	}
}

// runWithTwoDisks starts a VM with two new local volumes, whose nodes the servers choose.
func (m *volumeModel) runWithTwoDisks(t *tenant) {
	first := m.createEmpty(t, m.freeName(t), berthv1.LocalStorage)
	second := m.createEmpty(t, m.freeName(t, first), berthv1.LocalStorage)
	m.run(first, second)
	m.write(first)
	m.write(second)
	m.stop(first)
}

// snapshot takes a snapshot in place of any with that name, and then changes the volume.
func (m *volumeModel) snapshot(v *volume, name string) {
	m.t.Helper()
	if slices.ContainsFunc(m.record(v).GetState().GetSnapshots(), func(s *berthv1.VolumeSnapshot) bool { return s.GetName() == name }) {
		m.deleteSnapshot(v, name)
	}
	m.must(m.volumes().SnapshotVolume(m.as(v.owner), v.ref(name)))
	v.snapshots[name] = &snapshot{content: v.content}
	m.write(v)
}

// anySnapshot returns a snapshot, and takes one if the volume has none.
func (m *volumeModel) anySnapshot(t *tenant) (*volume, string) {
	v := m.anyVolume(t)
	if len(v.snapshots) == 0 {
		m.snapshot(v, pick(m, snapshotNames))
	}
	return v, pick(m, slices.Sorted(maps.Keys(v.snapshots)))
}

func (m *volumeModel) deleteSnapshot(v *volume, name string) {
	m.t.Helper()
	m.must(m.volumes().DeleteVolumeSnapshot(m.as(v.owner), v.ref(name)))
	if s := v.snapshots[name]; s != nil {
		s.deleted = true
	}
	delete(v.snapshots, name)
}

// revert reverts to a snapshot. Only the record of a deleted one, from a cluster snapshot, may be refused.
func (m *volumeModel) revert(v *volume, name string) {
	m.t.Helper()
	m.stop(v)
	_, err := m.volumes().RevertVolume(m.as(v.owner), v.ref(name))
	if s := v.snapshots[name]; err == nil || !s.deleted {
		m.must(nil, err)
		v.content.blocks = s.content.blocks
	}
	m.start(v)
}

func (m *volumeModel) clone(t *tenant) {
	source, name := m.anySnapshot(t)
	from, c := source.name+"@"+name, source.snapshots[name].content
	if m.rng.IntN(2) == 0 {
		from, c = source.name, source.content
	}
	v, err := m.create(t, m.freeName(t, source), &berthv1.VolumeSpec{Clone: from}, c)
	m.must(nil, err)
	m.write(source)
	m.write(v)
}

// runSchedules lets a volume's schedules take snapshots and backups, and expire them.
func (m *volumeModel) runSchedules(t *tenant) {
	v, manual := m.anySnapshot(t)
	m.update(v, "", func(spec *berthv1.VolumeSpec) {
		spec.Snapshot, spec.Backup.Schedule = &berthv1.SnapshotPolicy{Schedule: "@every 1m", Keep: 1}, "@every 1m"
	})
	for began := time.Now(); time.Since(began) < 150*time.Second; time.Sleep(10 * time.Second) {
		m.noteBackup(v, m.record(v).GetState().GetLastBackup().GetId())
	}
	m.update(v, "", func(spec *berthv1.VolumeSpec) { spec.Snapshot, spec.Backup.Schedule = nil, "" })
	time.Sleep(time.Second)
	m.noteBackup(v, m.record(v).GetState().GetLastBackup().GetId())
	scheduled := slices.DeleteFunc(slices.Clone(m.record(v).GetState().GetSnapshots()), func(s *berthv1.VolumeSnapshot) bool { return !s.GetScheduled() })
	if len(scheduled) != 1 {
		m.t.Fatalf("the schedule has kept the snapshots %v, want one", scheduled)
	}
	v.snapshots[scheduled[0].GetName()] = &snapshot{content: v.content}
	m.checkBackups(t)
	m.revert(v, manual)
	m.revert(v, scheduled[0].GetName())
	m.deleteSnapshot(v, scheduled[0].GetName())
}

// replaceTenant deletes a namespace that leaves backups behind, and gives its name to a new tenant.
func (m *volumeModel) replaceTenant(old *tenant) {
	name := m.backUp(m.anyVolume(old)).of.name
	for _, v := range old.list() {
		m.delete(v, true)
	}
	m.emptyBin(old)
	m.must(berthv1.NewNamespaceServiceClient(m.conn()).DeleteNamespace(m.as(m.operator), &berthv1.DeleteNamespaceRequest{Name: old.namespace}))
	next := m.newTenant(old.namespace)
	m.tenants[slices.Index(m.tenants, old)], m.former = next, append(m.former, old)
	m.wantDenied(old, next)
	if _, err := m.create(next, name, &berthv1.VolumeSpec{Restore: name}, content{}); err == nil {
		m.t.Fatalf("the new namespace %s has restored a backup of the deleted one", next.namespace)
	}
	m.checkBackups(next)
}
