package backup

import (
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAdmitTarget(t *testing.T) {
	for schedule, valid := range map[string]bool{"": true, "never": true, "0 3 * * 0": true, "weekly": false, "0 25 * * *": false} {
		r := &berthv1.Resource{Kind: storagekind.BackupTarget.Name, Spec: resource.Encode(&berthv1.BackupTarget{Verify: schedule})}
		if err := AdmitTarget(nil, r, nil); (err == nil) != valid {
			t.Errorf("verify = %q: %v", schedule, err)
		}
	}
}
