package plan

import (
	"maps"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// demand tracks the device requests of all jobs, placed or not. The fleet rescores every node on
// an update, so it is updated only after a substantial change.
type demand struct {
	byJob     map[jobKey]jobDemand
	total     int // instances requested
	published int // total at the last update of the fleet
	changed   int // instances added or removed since then
	// current is the argument of the last update.
	current []scheduler.Wanted
}

// jobDemand is the demand of one job version.
type jobDemand struct {
	version uint64
	wanted  []scheduler.Wanted
}

// demandStep sets the change that triggers an update: one eighth of the demand.
const demandStep = 8

// record updates a job's current demand. A nil spec removes it.
func (d *demand) record(j *job, spec *berthv1.Job) {
	before, ok := d.byJob[j.key]
	finished := spec == nil || spec.GetStopped() || spec.GetStatus() == berthv1.Job_dead
	if ok && !finished && before.version == spec.GetVersion() {
		return
	}
	if d.remove(j.key); finished {
		return
	}
	d.add(j.key, jobDemand{spec.GetVersion(), devicesWanted(j, spec)})
}

func (d *demand) add(key jobKey, more jobDemand) {
	for _, w := range more.wanted {
		d.total += w.Count
		d.changed += w.Count
	}
	if len(more.wanted) == 0 {
		return
	}
	if d.byJob == nil {
		d.byJob = map[jobKey]jobDemand{}
	}
	d.byJob[key] = more
}

func (d *demand) remove(key jobKey) {
	for _, w := range d.byJob[key].wanted {
		d.total -= w.Count
		d.changed += w.Count
	}
	delete(d.byJob, key)
}

// clone returns a copy that can be changed independently.
func (d *demand) clone() demand {
	c := *d
	c.byJob = maps.Clone(d.byJob)
	return c
}

// publish updates the fleet if the demand has changed enough.
func (d *demand) publish(f *scheduler.Fleet) {
	if d.changed == 0 || d.changed*demandStep < d.published {
		return
	}
	d.published, d.changed, d.current = d.total, 0, d.all()
	f.SetDemand(d.current)
}

func (d *demand) all() []scheduler.Wanted {
	var all []scheduler.Wanted
	for _, entry := range d.byJob { // the order is irrelevant
		all = append(all, entry.wanted...)
	}
	return all
}

// devicesWanted returns the demand of a job's groups that request devices.
func devicesWanted(j *job, spec *berthv1.Job) []scheduler.Wanted {
	var wanted []scheduler.Wanted
	for _, group := range spec.GetGroups() {
		if !scheduler.AsksDevices(group) {
			continue
		}
		if g, err := j.compile(spec, group); err == nil {
			wanted = append(wanted, scheduler.Wanted{Group: g, Count: g.Count})
		}
	}
	return wanted
}
