package index

// Change is a change to a node's usage.
type Change struct {
	Slot   int32
	Static bool // the node's attributes or hardware also changed
}

// NewLog returns an empty log.
func NewLog() Log { return Log{n: 1} }

// Log holds the recent changes to nodes. Indexes read it to update themselves.
type Log struct {
	n      uint64 // total number of changes, plus 1
	recent []Change
}

// Add appends a change. When the log reaches limit entries, it drops the older half.
func (l *Log) Add(m Change, limit int) {
	if len(l.recent) >= limit {
		l.recent = append(l.recent[:0], l.recent[len(l.recent)-limit/2:]...)
	}
	l.recent = append(l.recent, m)
	l.n++
}

// since returns the changes after position n. It reports false if some have been dropped.
func (l *Log) since(n uint64) ([]Change, bool) {
	oldest := l.n - uint64(len(l.recent))
	if n < oldest || n == 0 {
		return nil, false
	}
	return l.recent[n-oldest:], true
}
