package plan

// readyQueue holds the jobs that are ready to be processed. Jobs that have not started go before those
// with a finished slice, so that small jobs do not wait for large ones. maxOvertakes keeps the
// large ones from starving.
type readyQueue struct {
	fresh, started []*job
	overtakes      int // fresh jobs served since the last started one
}

// maxOvertakes is the number of fresh jobs served before a started job continues.
const maxOvertakes = 8

func (t *readyQueue) len() int { return len(t.fresh) + len(t.started) }

func (t *readyQueue) push(j *job) {
	if j.work == nil {
		t.fresh = append(t.fresh, j)
	} else {
		t.started = append(t.started, j)
	}
}

// next removes and returns the next job, or nil. It returns a started job only if more is set.
func (t *readyQueue) next(more bool) *job {
	queue := &t.fresh
	switch {
	case !more:
	case len(t.fresh) == 0 || len(t.started) > 0 && t.overtakes >= maxOvertakes:
		queue, t.overtakes = &t.started, 0
	default:
		t.overtakes++
	}
	if len(*queue) == 0 {
		return nil
	}
	j := (*queue)[0]
	(*queue)[0] = nil
	*queue = (*queue)[1:]
	return j
}
