package disks

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A restored disk runs under the image of the job's spec, which it may not have been created from. If the job then goes
// back to the disk's own image, the recycle bin must not offer the disk to the next version with the other image.

// maxEarlier bounds manifest.Earlier.
const maxEarlier = 16

// noteOrigin records that a restore has put a disk in the directory data. The disk's image is empty if it is unknown.
func (m *manifest) noteOrigin(data string, d berthv1.PersistentDisk) error {
	m.Origins = append(slices.DeleteFunc(m.Origins, d.SameName), d)
	return writeJSON(data, manifestFile, m)
}

// retire returns the description for the recycle bin of a disk that does not satisfy the spec. It returns nil if the
// disk was restored, and has the spec's image after all.
func (m *manifest) retire(d berthv1.PersistentDisk, spec []berthv1.PersistentDisk) *berthv1.InstanceDisk {
	wanted := func(o berthv1.PersistentDisk) bool { return o.SameName(d) && slices.ContainsFunc(spec, o.Satisfies) }
	reverts, i := slices.ContainsFunc(m.Earlier, wanted), slices.IndexFunc(m.Origins, d.SameName)
	m.Earlier = append(m.Earlier[max(len(m.Earlier)+1-maxEarlier, 0):], d)
	if i < 0 {
		return asInstanceDisk(d, m.Set)
	}
	origin := m.Origins[i]
	m.Origins = slices.Delete(m.Origins, i, i+1)
	switch {
	case wanted(origin):
		return nil
	case origin.Image == "" && reverts: // only berth recycle restore brings it back
		return asInstanceDisk(origin, "")
	}
	return asInstanceDisk(d, m.Set)
}
