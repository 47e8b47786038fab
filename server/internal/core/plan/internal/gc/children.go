package gc

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// Default numbers of finished children to keep. Successful and failed children are counted
// separately.
const (
	keepScheduled  = 10
	keepDispatched = 100
)

// childrenToKeep returns how many successful, and how many failed, children of a job are kept.
func childrenToKeep(parent *berthv1.Job) int {
	switch {
	case parent.GetSchedule() != nil && parent.GetSchedule().Keep != nil:
		return int(parent.GetSchedule().GetKeep())
	case parent.GetParameters() != nil && parent.GetParameters().Keep != nil:
		return int(parent.GetParameters().GetKeep())
	case parent.GetSchedule() != nil:
		return keepScheduled
	}
	return keepDispatched
}

// expiredChildren is the set of names of a job's expired children.
type expiredChildren map[string]bool

// childExpired reports whether a child job has expired. A child expires when enough newer children
// have the same result, or when its parent is deleted. Age alone never expires a child.
func (f *finder) childExpired(child *berthv1.Job) bool {
	if child.GetPurge() {
		return true
	}
	key := [2]string{child.GetNamespace(), child.GetParent()}
	expired, ok := f.families[key]
	if !ok {
		expired = f.findExpiredChildren(key[0], key[1])
		if f.families == nil {
			f.families = map[[2]string]expiredChildren{}
		}
		f.families[key] = expired
	}
	return expired[child.GetName()]
}

func (f *finder) findExpiredChildren(namespace, parent string) expiredChildren {
	keep := 0
	if spec := f.view.Job(namespace, parent); spec != nil {
		keep = childrenToKeep(spec)
	}
	var succeeded, failed int
	expired := expiredChildren{}
	for child := range f.view.Children(namespace, parent) {
		if child.GetStatus() != berthv1.Job_dead {
			continue
		}
		n := &failed
		if child.GetStatusReason() == berthv1.JobStatusComplete {
			n = &succeeded
		}
		if *n++; *n > keep {
			expired[child.GetName()] = true
		}
	}
	return expired
}
