package condition

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxRecord is the size of the largest record that /dev/kmsg returns.
	maxRecord = 8192
	// maxReads bounds a round during a flood of messages.
	maxReads = 100_000
	// levelWarning is the least severe priority that built-in rules match. It excludes messages from
	// user space, and those about crashed processes, which start with a name that a task can choose.
	levelWarning = 4
)

// Patterns that both the kernel log's rules and the crash parser use.
const (
	oopsPattern = `^(BUG: (kernel NULL pointer dereference|unable to handle )|kernel BUG at |Oops: |Internal error: Oops|Unable to handle kernel |` +
		`(general protection fault|invalid opcode|divide error|stack segment)\b.*\[#\d+\])`
	lockupPattern       = `^((NMI )?watchdog: )?(BUG: soft lockup|(CPU\d+: )?Watchdog detected hard LOCKUP)|^(rcu: )?INFO: rcu_\w+ (self-)?detected stall`
	machineCheckPattern = `^mce: (\[Hardware Error\]: .*Machine Check Exception|Uncorrected hardware memory error)|^EDAC \w+: \d+ UE |` +
		`^\{\d+\}\[Hardware Error\]: event severity: (fatal|recoverable)`
	// A task that exceeds its own limit is logged as "Memory cgroup out of memory".
	oomPattern = `^Out of memory( \(oom_kill_allocating_task\))?: Kill`
)

// record is a kernel message.
type record struct {
	priority, sequence uint64
	uptime             time.Duration
	text               string
}

// parseRecord parses "PRIORITY,SEQUENCE,MICROSECONDS,FLAGS;TEXT".
func parseRecord(line string) (r record, ok bool) {
	header, text, ok := strings.Cut(line, ";")
	fields := strings.SplitN(header, ",", 4)
	if !ok || len(fields) < 4 {
		return r, false
	}
	priority, err1 := strconv.ParseUint(fields[0], 10, 16)
	sequence, err2 := strconv.ParseUint(fields[1], 10, 63)
	micros, err3 := strconv.ParseUint(fields[2], 10, 53)
	return record{priority, sequence, time.Duration(micros) * time.Microsecond, text}, errors.Join(err1, err2, err3) == nil
}

// rule raises a condition when count messages match within window.
type rule struct {
	name, message string
	patterns      []*regexp.Regexp
	builtin       bool
	count         int
	// The condition ends once window has passed after the last burst. 0: it is latched.
	window time.Duration

	ruleState
	condition *berthv1.NodeCondition
}

// ruleState holds the latest matches of a rule that has a window.
type ruleState struct {
	Uptimes []time.Duration `json:"uptimes,omitempty"`
	Lines   []string        `json:"lines,omitempty"`
	Until   time.Time       `json:"until,omitzero"`
}

// kernelLog evaluates kernel messages.
type kernelLog struct {
	path  string
	rules []*rule
	fd    int // -1 while closed
	// buffer starts with an incomplete line of length partial.
	buffer  []byte
	partial int
	next    uint64
	// skipBacklog is set on a new node, whose earlier messages may concern faults that were repaired.
	skipBacklog bool
	// dirty is set when the state must be saved.
	dirty      bool
	unreadable *berthv1.NodeCondition
}

func newKernelLog(s *Settings) (*kernelLog, error) {
	builtin := func(name, message, pattern string, count int, window time.Duration) *rule {
		return &rule{name: name, message: message, patterns: []*regexp.Regexp{regexp.MustCompile(pattern)}, builtin: true, count: count, window: window}
	}
	rules := []*rule{
		builtin(berthv1.ConditionKernelOops, "the kernel logged an oops", oopsPattern, 1, 0),
		builtin(berthv1.ConditionKernelLockup, "the kernel logged a CPU lockup or stall", lockupPattern, 1, 0),
		builtin(berthv1.ConditionMachineCheck, "the kernel logged an uncorrected hardware error", machineCheckPattern, 1, 0),
		builtin(berthv1.ConditionOOMStorm, "the host ran out of memory 3 times within 5 minutes", oomPattern, 3, 5*time.Minute),
	}
	for _, c := range s.Checks {
		r := &rule{name: c.Name, message: "a kernel message matches the check's pattern", count: 1}
		for _, text := range c.KernelLog {
			pattern, err := regexp.Compile(text)
			if err != nil {
				return nil, problem.New(problem.Invalid, "agent.conditions.check["+c.Name+"].kernel_log", "%w", err)
			}
			r.patterns = append(r.patterns, pattern)
		}
		rules = append(rules, r)
	}
	rules = slices.DeleteFunc(rules, func(r *rule) bool { return len(r.patterns) == 0 || s.Action(r.name) == Off })
	return &kernelLog{path: filepath.Join(s.Root, "dev/kmsg"), rules: rules, fd: -1, buffer: make([]byte, 2*maxRecord)}, nil
}

// read evaluates the new messages without blocking, and ends expired conditions.
func (k *kernelLog) read() {
	if len(k.rules) == 0 {
		return
	}
	var started []*rule
	err := k.readLines(func(line string) {
		r, ok := parseRecord(line)
		if !ok || r.sequence < k.next {
			return
		}
		if k.next = r.sequence + 1; k.skipBacklog {
			return
		}
		for _, s := range started { // the following messages hold the details
			if c := s.condition; c.GetLatched() && len(c.Evidence) < maxLines {
				c.Evidence = append(c.Evidence, cleanLine(r.text))
			}
		}
		for _, rule := range k.rules {
			if k.evaluate(rule, r) {
				started = append(started, rule)
			}
		}
	})
	switch {
	case err == nil:
		k.dirty, k.skipBacklog, k.unreadable = k.dirty || k.skipBacklog, false, nil
	case k.unreadable == nil:
		k.unreadable = cannotCheck(&fs.PathError{Op: "read", Path: k.path, Err: err}).condition("kernel-log")
	}
	for _, r := range k.rules {
		if r.window > 0 && time.Now().After(r.Until) {
			r.condition = nil
		}
	}
}

// evaluate applies a rule to a message, and reports whether a condition starts.
func (k *kernelLog) evaluate(r *rule, m record) bool {
	if r.builtin && m.priority > levelWarning || r.condition.GetLatched() ||
		!slices.ContainsFunc(r.patterns, func(p *regexp.Regexp) bool { return p.MatchString(m.text) }) {
		return false
	}
	k.dirty = true
	r.Uptimes, r.Lines = last(append(r.Uptimes, m.uptime), r.count), last(append(r.Lines, cleanLine(m.text)), r.count)
	if len(r.Uptimes) < r.count || m.uptime-r.Uptimes[0] > r.window {
		return false
	}
	if r.Until = time.Now().Add(r.window); r.condition != nil {
		return false
	}
	r.condition = Result{message: r.message, Evidence: r.Lines}.condition(r.name)
	r.condition.Latched = r.window == 0
	return true
}

func last[T any](items []T, n int) []T { return items[max(0, len(items)-n):] }

// readLines calls visit for each line that is available. The log may also be a FIFO or a file.
func (k *kernelLog) readLines(visit func(string)) error {
	if k.fd < 0 {
		fd, err := unix.Open(k.path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		k.fd, k.partial = fd, 0
	}
	for range maxReads {
		n, err := unix.Read(k.fd, k.buffer[k.partial:])
		switch {
		case errors.Is(err, unix.EPIPE), errors.Is(err, unix.EINTR): // EPIPE: unread messages were overwritten
			continue
		case errors.Is(err, unix.EAGAIN), n == 0:
			return nil
		case err != nil:
			k.close()
			return err
		}
		rest := k.buffer[:k.partial+n]
		for i := bytes.IndexByte(rest, '\n'); i >= 0; i = bytes.IndexByte(rest, '\n') {
			visit(string(rest[:i]))
			rest = rest[i+1:]
		}
		k.partial = copy(k.buffer, rest[:min(len(rest), maxRecord)])
	}
	return nil
}

func (k *kernelLog) close() {
	if k.fd >= 0 {
		_ = unix.Close(k.fd)
		k.fd = -1
	}
}

func (k *kernelLog) conditions() (conditions []*berthv1.NodeCondition) {
	for _, r := range k.rules {
		if r.condition != nil {
			conditions = append(conditions, r.condition)
		}
	}
	return conditions
}

func (k *kernelLog) clear(names []string) {
	for _, r := range k.rules {
		if slices.Contains(names, r.name) {
			r.condition, r.ruleState, k.dirty = nil, ruleState{}, true
		}
	}
}
