package topology

import "slices"

// VolumeClaim is write access to a volume of the node. Readers are not accounted for.
type VolumeClaim struct {
	Namespace, Name string
	// Exclusive excludes every other writer.
	Exclusive bool
}

// Conflicts reports whether two allocations cannot hold c and other at the same time.
func (c VolumeClaim) Conflicts(other VolumeClaim) bool {
	return c.Name == other.Name && c.Namespace == other.Namespace && (c.Exclusive || other.Exclusive)
}

// VolumeFree reports whether a claim can be granted.
func (u *Usage) VolumeFree(c VolumeClaim) bool {
	return u.extra == nil || !slices.ContainsFunc(u.extra.claims, c.Conflicts)
}

func (u *Usage) releaseVolumes(claims []VolumeClaim) {
	for _, c := range claims {
		if i := slices.Index(u.extra.claims, c); i >= 0 {
			u.extra.claims = slices.Delete(u.extra.claims, i, i+1)
		}
	}
}
