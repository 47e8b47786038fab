package plan

// readyQueue holds the jobs that are ready to be processed. Fresh jobs, whose evaluation has not
// started, go before jobs that have already run a slice, so that small jobs do not wait for large
// ones. maxOvertakes keeps large jobs from starving.
type readyQueue struct {
	fresh, started []*job
	overtakes      int // fresh jobs served since the last started one
}

// maxOvertakes is the number of fresh jobs served before a started job continues.
const maxOvertakes = 8

func (q *readyQueue) len() int { return len(q.fresh) + len(q.started) }

func (q *readyQueue) push(j *job) {
	if j.work == nil {
		q.fresh = append(q.fresh, j)
	} else {
		q.started = append(q.started, j)
	}
}

// next removes and returns the next job, or nil. It returns a started job only if allowStarted
// is set.
func (q *readyQueue) next(allowStarted bool) *job {
	queue := &q.fresh
	switch {
	case !allowStarted:
	case len(q.fresh) == 0 || len(q.started) > 0 && q.overtakes >= maxOvertakes:
		queue, q.overtakes = &q.started, 0
	default:
		q.overtakes++
	}
	if len(*queue) == 0 {
		return nil
	}
	j := (*queue)[0]
	(*queue)[0] = nil
	*queue = (*queue)[1:]
	return j
}
