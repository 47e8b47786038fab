package virtual

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// backup returns the tenant's backup with an ID, or nil.
func (t *tenant) backup(id string) *backup {
	if i := slices.IndexFunc(t.backups, func(b *backup) bool { return b.id == id }); i >= 0 {
		return t.backups[i]
	}
	return nil
}

// noteBackup records that a backup has the current content of a volume, unless it is known or id is empty.
func (m *volumeModel) noteBackup(v *volume, id string) {
	if t := v.owner; id != "" && t.backup(id) == nil {
		t.backups = append(t.backups, &backup{of: v, id: id, name: v.name, content: v.content})
	}
}

func (m *volumeModel) backUp(v *volume) *backup {
	m.t.Helper()
	time.Sleep(time.Millisecond) // backups are ordered by their times, and take no virtual time
	created, err := m.volumes().BackupVolume(m.as(v.owner), v.ref(""))
	m.must(nil, err)
	m.noteBackup(v, created.GetId())
	return v.owner.backups[len(v.owner.backups)-1]
}

// backUpRepeatedly builds a chain of incremental backups, and often outruns the retention.
func (m *volumeModel) backUpRepeatedly(t *tenant) {
	v := m.anyVolume(t)
	for range 1 + m.rng.IntN(2*keptBackups) {
		m.write(v)
		m.backUp(v)
	}
	m.checkBackups(t)
}

// listBackups returns the backups that a tenant finds under a volume's name, oldest first.
func (m *volumeModel) listBackups(t *tenant, name string) (all []*backup) {
	m.t.Helper()
	list, err := m.volumes().ListVolumeBackups(m.as(t), &berthv1.VolumeRef{Namespace: t.namespace, Name: name})
	m.must(nil, err)
	for _, found := range list.GetBackups() {
		b := t.backup(found.GetId())
		if b == nil {
			m.t.Fatalf("%s lists a backup that it has not created: %v", t.namespace, found)
		}
		all = append(all, b)
	}
	return all
}

// checkBackups returns the backups that a tenant can list, oldest first. They must be its own, and include
// the newest of each volume that it has ever had. Retention may also keep the backups that those build on.
func (m *volumeModel) checkBackups(t *tenant) (listed []*backup) {
	m.t.Helper()
	present := map[*backup]bool{}
	for _, name := range volumeNames {
		for _, b := range m.listBackups(t, name) {
			present[b] = true
		}
	}
	newer := map[*volume]int{}
	for _, b := range slices.Backward(t.backups) {
		if n := newer[b.of]; n < keptBackups && !present[b] || n >= 2*keptBackups && present[b] {
			m.t.Fatalf("backup %s of %s/%s has %d newer ones and a retention of %d, and is listed: %t", b.id, t.namespace, b.of.name, n, keptBackups, present[b])
		}
		newer[b.of]++
	}
	return slices.DeleteFunc(slices.Clone(t.backups), func(b *backup) bool { return !present[b] })
}

func (m *volumeModel) anyBackup(t *tenant) *backup {
	if len(t.backups) == 0 {
		m.backUp(m.anyVolume(t))
	}
	return pick(m, m.checkBackups(t))
}

func (m *volumeModel) restoreFrom(t *tenant, b *backup) *volume {
	m.t.Helper()
	v, err := m.create(t, m.freeName(t), &berthv1.VolumeSpec{Pool: m.anyPool(), Restore: b.name + "@" + b.id}, b.content)
	m.must(nil, err)
	return v
}

func (m *volumeModel) restoreByID(t *tenant) { m.start(m.restoreFrom(t, m.anyBackup(t))) }

// restoreByName restores the newest backup under a name. That is refused if several volumes have had the name.
func (m *volumeModel) restoreByName(t *tenant) {
	if m.rng.IntN(2) == 0 {
		m.recreate(t)
	}
	name, target := m.anyBackup(t).name, m.freeName(t)
	all := m.listBackups(t, name)
	newest := all[len(all)-1]
	v, err := m.create(t, target, &berthv1.VolumeSpec{Pool: m.anyPool(), Restore: name}, newest.content)
	if !slices.ContainsFunc(all, func(b *backup) bool { return b.of != newest.of }) {
		m.must(nil, err)
		m.start(v)
	} else if err == nil {
		m.t.Fatalf("the restore has guessed between the volumes that were named %s/%s", t.namespace, name)
	}
}

func (m *volumeModel) verify(t *tenant) {
	b := m.anyBackup(t)
	m.must(m.volumes().VerifyVolumeBackup(m.as(t), &berthv1.VolumeRef{Namespace: t.namespace, Name: b.name, Item: b.id}))
}

func (m *volumeModel) verifyTarget(t *tenant) {
	m.anyBackup(t)
	m.must(berthv1.NewBackupServiceClient(m.conn()).VerifyBackupTarget(m.as(m.operator), &berthv1.VerifyBackupTargetRequest{Target: "default"}))
	m.checkBackups(t)
}

// adopt has an operator give a new tenant the backups of its predecessor.
func (m *volumeModel) adopt(old *tenant) {
	i, backups := slices.Index(m.tenants, old), berthv1.NewBackupServiceClient(m.conn())
	m.replaceTenant(old)
	next, adopted := m.tenants[i], map[string]bool{}
	stored, err := backups.ListStoredBackups(m.as(m.operator), &berthv1.ListStoredBackupsRequest{Namespace: "*"})
	m.must(nil, err)
	for _, b := range stored.GetBackups() {
		if old.backup(b.GetId()) != nil && !adopted[b.GetOwner()] {
			request := &berthv1.AdoptBackupsRequest{Namespace: next.namespace, Owner: b.GetOwner()}
			if _, err := backups.AdoptBackups(m.as(next), request); err == nil {
				m.t.Fatalf("the new tenant of %s has taken the old backups without an operator", next.namespace)
			}
			m.must(backups.AdoptBackups(m.as(m.operator), request))
			adopted[b.GetOwner()] = true
		}
	}
	next.backups = slices.Clone(old.backups)
	m.restoreByID(next)
}
