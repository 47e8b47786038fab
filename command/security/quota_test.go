package security

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMistypedQuotaIsRefused(t *testing.T) {
	for limit, accepted := range map[string]bool{
		"cpus=1": false, "CPU=1": false, "gpus=1": false, "allocations=1": false, "memroy=1GiB": false, "storag=1": false,
		"gpu=1": true, "tpu=1": true, "vf=1": true, "mig=1": true, "gpu.example.com/x=1": true, "cpus=": true,
	} {
		if err := SetQuota(&berthv1.Quota{}, limit); (err == nil) != accepted {
			t.Errorf("%s: got %v", limit, err)
		}
	}
}
