package volumerules

import (
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// UnownedRemedy returns the commands that resolve an unowned volume.
func UnownedRemedy(v *berthv1.Volume) string {
	target := fmt.Sprintf("-n %s -node %s", v.GetNamespace(), v.GetNodeName())
	return fmt.Sprintf("an operator takes it over with berth volume create %[1]s -adopt %[2]s %[2]s, or deletes it with berth volume delete %[1]s %[2]s",
		target, v.GetName())
}

// Unowned returns a volume with the name that may hold the data of a deleted namespace, or nil.
func Unowned(s State, namespace, name string) *berthv1.Volume {
	for v := range s.VolumesNamed(namespace, name) {
		if v.GetUnowned() {
			return v
		}
	}
	return nil
}
