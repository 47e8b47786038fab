package virtual

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

func (m *volumeModel) view() *inspect.View { return m.leader().proc.Store().View() }

// record returns the servers' record of a volume, or nil.
func (m *volumeModel) record(v *volume) *berthv1.Volume {
	for r := range m.view().Volumes(v.owner.namespace) {
		if r.GetState().GetId() == v.id {
			return r
		}
	}
	return nil
}

// jobOf returns the job that has a volume as a disk and is not stopped, or nil.
func (m *volumeModel) jobOf(v *volume) *berthv1.Job {
	for job := range m.view().JobsFrom("", "") {
		claims := func(r *berthv1.VolumeRequest) bool { return r.GetName() == v.name }
		if job.GetNamespace() == v.owner.namespace && !job.GetStopped() && slices.ContainsFunc(job.GetGroups()[0].GetVolumes(), claims) {
			return job
		}
	}
	return nil
}

// run starts one VM with the volumes, and sometimes restarts an agent meanwhile.
func (m *volumeModel) run(volumes ...*volume) {
	var disks []any
	for _, v := range volumes {
		disks = append(disks, map[string]any{"name": v.name, "volume": v.name})
	}
	job, owner := service(volumes[0].name, 1), volumes[0].owner
	config, err := structpb.NewStruct(map[string]any{"disks": disks})
	m.must(nil, err)
	task := job.Groups[0].Tasks[0]
	job.Namespace, task.Driver, task.Config = owner.namespace, "qemu", config
	m.must(registerJob(m.as(owner), m.conn(), &berthv1.RegisterJobRequest{Job: job}))
	if a := pick(m, m.agents); m.rng.IntN(6) == 0 {
		time.Sleep(time.Duration(m.rng.IntN(100)) * time.Millisecond)
		a.crash()
		a.start()
		m.awaitNodes()
	}
}

// start makes sure that a VM has a volume, and returns its disk.
func (m *volumeModel) start(v *volume) *guestDisk {
	m.t.Helper()
	if m.jobOf(v) == nil {
		m.run(v)
	}
	return m.disk(v)
}

// allocOf returns the allocation of a VM, or nil.
func (m *volumeModel) allocOf(d *guestDisk) *berthv1.Alloc {
	id, _, _ := strings.Cut(d.task, "/")
	return m.view().Alloc(id)
}

// disk waits until the VM that the servers want can write to a volume, and compares what it reads with the model.
func (m *volumeModel) disk(v *volume) (d *guestDisk) {
	m.t.Helper()
	m.await("a VM with volume "+v.owner.namespace+"/"+v.name, func() bool {
		writers := m.guests.writers(v.id)
		if len(writers) != 1 {
			return false
		}
		d = writers[0]
		a := m.allocOf(d)
		return a != nil && a.Wanted() && a.GetStatus() == berthv1.Alloc_running && m.view().Node(a.GetNodeId()).GetStatus() == berthv1.Node_ready
	})
	got, err := d.read()
	m.must(nil, err)
	if namespace := m.allocOf(d).GetNamespace(); got.String() != v.content.String() || namespace != v.owner.namespace {
		m.t.Fatalf("a VM of %s reads from volume %s/%s\n     %v\nwant %v", namespace, v.owner.namespace, v.name, got, v.content)
	}
	return d
}

// writeTo has a VM write a unique text to one block of a volume, and sometimes zero another.
func (m *volumeModel) writeTo(v *volume, d *guestDisk) {
	m.writes++
	for _, text := range []string{"", fmt.Sprintf("%s/%s#%d", v.owner.namespace, v.name, m.writes)} {
		block := pick(m, []int{0, 1, 100, int(v.content.sizeMiB<<20/blockSize) - 1})
		m.must(nil, d.write(block, text))
		v.content = v.content.with(block, text)
	}
}

func (m *volumeModel) write(v *volume) { m.t.Helper(); m.writeTo(v, m.start(v)) }

// stop purges the job that has a volume, if there is one, and waits until the volume is closed.
func (m *volumeModel) stop(v *volume) {
	m.t.Helper()
	job := m.jobOf(v)
	if job != nil {
		m.must(stopJob(m.as(v.owner), m.conn(), &berthv1.StopJobRequest{Namespace: job.GetNamespace(), Job: job.GetName(), Purge: true}))
	}
	m.await("the closing of volume "+v.name, func() bool {
		return (job == nil || m.view().Job(job.GetNamespace(), job.GetName()) == nil) && len(m.record(v).GetState().GetWriters()) == 0
	})
}

// awaitNodes waits until every agent has a session.
func (m *volumeModel) awaitNodes() {
	m.t.Helper()
	time.Sleep(5 * time.Second) // a node stays ready for a while after its agent has crashed
	m.await("the nodes", func() bool {
		nodes := slices.Collect(m.view().Nodes(""))
		return len(nodes) == len(m.agents) && !slices.ContainsFunc(nodes, func(n *berthv1.Node) bool { return n.GetStatus() != berthv1.Node_ready })
	})
}

// awaitPool waits until every node reports that it can use the shared pool.
func (m *volumeModel) awaitPool() {
	m.t.Helper()
	m.await("the shared pool", func() bool {
		return !slices.ContainsFunc(slices.Collect(m.view().Nodes("")), func(n *berthv1.Node) bool {
			return !slices.ContainsFunc(n.GetStoragePools(), func(p *berthv1.NodePool) bool { return p.GetName() == sharedPool && p.GetProblem() == "" })
		})
	})
}
