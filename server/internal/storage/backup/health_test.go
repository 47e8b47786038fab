package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestTargetWithoutCredentials(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutVariable(&berthv1.Variable{Namespace: "default", Name: "present"})
		for name, credentials := range map[string]string{"complete": "default/present", "anonymous": "", "unused": "default/absent", "unready": "default/absent"} {
			tx.PutResource(&berthv1.Resource{
				Kind: storagekind.BackupTarget.Name, Name: name, Generation: 1,
				Spec:   resource.Encode(&berthv1.BackupTarget{Location: "s3:https://s3.test/backups", Credentials: credentials}),
				Status: &berthv1.ResourceStatus{Ready: name != "unready", ObservedGeneration: 1},
			})
		}
	})
	r := &feature.Report{View: store.View(), Now: time.Now().Add(time.Hour), Times: func(*berthv1.Resource) feature.ResourceTimes { return feature.ResourceTimes{} }}
	addTargets(r)
	want := []feature.Problem{{
		Kind: "backup_target", Name: "unused", Check: "credentials", Summary: "has no credentials",
		Cause: "variable default/absent does not exist", NextStep: "berth var put -n default absent KEY=VALUE...",
	}}
	if !slices.Equal(r.Problems, want) {
		t.Errorf("got %+v, want %+v", r.Problems, want)
	}
}
