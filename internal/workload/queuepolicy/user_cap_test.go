package queuepolicy

import "testing"

func TestUserCap(t *testing.T) {
	c := UserCap{Pool: "gpu", Jobs: new(uint32(2)), GPUs: new(uint32(8))}
	for _, tc := range []struct {
		used, more UserUsage
		want       string
	}{
		{UserUsage{Jobs: 1, GPUMilli: 4000}, UserUsage{Jobs: 1, CPUMilli: 1 << 30, GPUMilli: 4000}, ""},
		{UserUsage{Jobs: 2}, UserUsage{Jobs: 1}, `max_user_jobs = 2 in node pool "gpu"`},
		{UserUsage{Jobs: 1, GPUMilli: 7800}, UserUsage{GPUMilli: 300}, `max_user_gpus = 8 in node pool "gpu"`},
		{UserUsage{Jobs: 3, GPUMilli: 9000}, UserUsage{CPUMilli: 1000}, ""},
	} {
		if got := c.Exceeded(tc.used, tc.more); got != tc.want {
			t.Errorf("%+v plus %+v: got %q, want %q", tc.used, tc.more, got, tc.want)
		}
	}
	if !c.Covers("a", "gpu") || !c.Covers("a", "all") || c.Covers("a", "cpu") || (UserCap{Namespace: "a"}).Covers("b", "all") {
		t.Error("a cap covers the wrong jobs")
	}
}
