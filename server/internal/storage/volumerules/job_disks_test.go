package volumerules

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// vmJob returns a job in the namespace "small" with the given lines in its job, group and VM config.
func vmJob(t *testing.T, name, job, group, config string) *berthv1.Job {
	t.Helper()
	text := "job \"" + name + "\" {\nnamespace = \"small\"\n" + job + "\ngroup \"g\" {\n" + group + "\ntask \"vm\" {\ndriver = \"qemu\"\nconfig {\n" + config + "\n}\n}\n}\n}\n"
	parsed, err := jobspec.Parse([]byte(text), jobspec.Options{})
	if err != nil {
		t.Fatal(err)
	}
	parsed = jobspec.Canonicalize(parsed)
	parsed.Version = 1
	return parsed
}

func blank(size string) string { return "kernel = \"/k\"\ndisk \"data\" { size = \"" + size + "\" }" }

func TestJobDisksCountAgainstTheQuota(t *testing.T) {
	image := &berthv1.Image{Name: "sparse", Digest: "sha256:1", Size: 1 << 20, VirtualSize: 70 << 20}
	const sticky = "stateful { sticky_disk = true }"
	for _, c := range []struct {
		name, job, group, config string
		stopped                  bool
		want                     uint64
	}{
		{name: "declared size", config: blank("30MiB"), want: 30},
		{name: "terabytes", config: blank("10TiB"), want: 10 << 20},
		{name: "each instance", group: "count = 3", config: blank("30MiB"), want: 90},
		{name: "canaries", group: "count = 2\nupdate { canary = 1 }", config: blank("30MiB"), want: 90},
		{name: "ephemeral", group: "ephemeral = true", config: blank("30MiB"), want: 30},
		{name: "batch", job: `type = "batch"`, group: "count = 50\nmax_parallel = 2", config: blank("30MiB"), want: 60},
		{name: "system", job: `type = "system"`, config: blank("30MiB"), want: 60},
		{name: "shared storage", group: sticky, config: "storage = \"fast\"\n" + blank("30MiB"), want: 30},
		{name: "cluster image", config: `image = "sparse"`, want: 70},
		{name: "image of unknown size", config: `image = "https://images.test/a.qcow2"`, want: berthv1.UnsizedDiskMiB},
		{name: "stopped", config: blank("30MiB"), stopped: true, want: 30},
		{name: "stopped and ephemeral", group: "ephemeral = true", config: blank("30MiB"), stopped: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			job := vmJob(t, "db", c.job, c.group, c.config)
			job.Stopped = c.stopped
			if got := NamespaceMiB(world(image, job), "small"); got != c.want {
				t.Errorf("the job counts with %d MiB, want %d", got, c.want)
			}
			if err := CheckJobDisks(world(image), job, nil); problem.Is(err, problem.Exhausted) != (c.want > 100) {
				t.Errorf("%d of 100 MiB: got %v", c.want, err)
			}
			if got := NamespaceMiB(world(level(4), image, job), "small"); got != 0 {
				t.Errorf("at feature level 4, the job counts with %d MiB", got)
			}
		})
	}
}

func TestJobDisksAboveTheQuotaKeepRunning(t *testing.T) {
	stored := vmJob(t, "db", "", "", blank("500MiB"))
	stored.Stopped = true
	s := world(stored)
	if err := CheckJobDisks(s, vmJob(t, "db", "", "", blank("500MiB")), stored); err != nil {
		t.Errorf("starting the job again: %v", err)
	}
	for what, job := range map[string]*berthv1.Job{
		"a larger disk": vmJob(t, "db", "", "", blank("501MiB")), "another instance": vmJob(t, "db", "", "count = 2", blank("500MiB")),
	} {
		if err := CheckJobDisks(s, job, stored); !problem.Is(err, problem.Exhausted) {
			t.Errorf("%s: got %v", what, err)
		}
	}
	if err := CheckChange(s, nil, volume("small/v", 1)); !problem.Is(err, problem.Exhausted) {
		t.Errorf("a volume: got %v", err)
	}
}

func TestStickyDisksNeedRoomInTheQuota(t *testing.T) {
	sticky := func(count uint32) *berthv1.Job {
		return &berthv1.Job{Namespace: "small", Name: "files", Groups: []*berthv1.Group{
			{Name: "g", Count: &count, Stateful: &berthv1.Stateful{StickyDisk: true}, Tasks: []*berthv1.Task{{Name: "t", Driver: "exec"}}},
		}}
	}
	full := world(vmJob(t, "db", "", "", blank("500MiB")))
	for what, c := range map[string]struct {
		s           State
		job, stored *berthv1.Job
		refused     bool
	}{
		"below the quota":  {world(), sticky(1), nil, false},
		"a new job":        {full, sticky(1), nil, true},
		"another instance": {full, sticky(2), sticky(1), true},
		"an update":        {full, sticky(1), sticky(1), false},
	} {
		if err := CheckJobDisks(c.s, c.job, c.stored); problem.Is(err, problem.Exhausted) != c.refused {
			t.Errorf("%s: got %v", what, err)
		}
	}
}

func TestJobDisksNeverShrink(t *testing.T) {
	image := &berthv1.Image{Name: "sparse", Digest: "sha256:1", VirtualSize: 70 << 20}
	stored := vmJob(t, "db", "", "", "image = \"sparse\"\ndisk \"data\" { size = \"20MiB\" }")
	stored.VmDiskMib = DiskSizes(world(image), stored, nil)
	next := vmJob(t, "db", "", "", "image = \"sparse\"\ndisk \"data\" { size = \"1MiB\" }")
	next.VmDiskMib = DiskSizes(world(stored), next, stored) // the image has been deleted
	if got := NamespaceMiB(world(next), "small"); got != 90 {
		t.Errorf("the job counts with %d MiB, want 90: %v", got, next.GetVmDiskMib())
	}
	purged := proto.CloneOf(stored)
	purged.Purge = true
	if got := DiskSizes(world(image), next, purged)["g/vm/data"]; got != 1 {
		t.Errorf("the disk of a new job of that name has %d MiB, want 1", got)
	}
}

func TestDetachedDisksCountUntilTheirAllocationIsReplaced(t *testing.T) {
	stored, next := vmJob(t, "db", "", "ephemeral = true", blank("60MiB")), vmJob(t, "db", "", "ephemeral = true", `kernel = "/k"`)
	old := &berthv1.Alloc{Id: "00000000-0000-4000-8000-000000000001", Namespace: "small", Job: "db", Group: "g", NodeId: "n1", CreateTime: timestamppb.New(epoch)}
	next.Version, next.SubmitTime = 2, timestamppb.New(epoch.Add(time.Hour))
	next.VmDiskMib = DiskSizes(world(stored, old), next, stored)
	if got := NamespaceMiB(world(next, old), "small"); got != 60 {
		t.Errorf("with the old allocation, the job counts with %d MiB, want 60", got)
	}
	again := vmJob(t, "db", "", "ephemeral = true", blank("1MiB"))
	if got := DiskSizes(world(next, old), again, next)["g/vm/data"]; got != 60 {
		t.Errorf("attached again, the disk has %d MiB, want 60", got)
	}
	successor := proto.CloneOf(old)
	successor.CreateTime = timestamppb.New(epoch.Add(2 * time.Hour))
	if got := NamespaceMiB(world(next, successor), "small"); got != 0 {
		t.Errorf("with a new allocation, the job counts with %d MiB", got)
	}
}
