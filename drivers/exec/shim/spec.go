package shim

import (
	"strconv"

	"github.com/berthd/berth/drivers/cgroup"
)

// Spec is the complete input of a shim and its stages. The agent resolves all values.
type Spec struct {
	Supervisor
	Process
	View
}

// Supervisor holds the settings of the shim itself.
type Supervisor struct {
	BootID       string
	Task         string // used in log file names
	LogsDir      string
	MaxFiles     int
	MaxFileBytes int64
	// ShimProcs and TaskProcs are cgroup.procs files to join.
	ShimProcs, TaskProcs []string
	// Killer kills all of the task's processes.
	Killer cgroup.Killer
	// OOMFile is the cgroup file that counts OOM kills in a line "oom_kill N".
	OOMFile string
	// PIDPrivate makes the shim PID 1 of a new PID namespace.
	PIDPrivate             bool
	IPCPrivate, UTSPrivate bool
	// NetNS is the path of the network namespace to join; empty for the host's.
	NetNS string
	// Hostname, unless empty, is set in the task's UTS namespace. It requires UTSPrivate.
	Hostname string
}

// Process specifies the command, its user and its privileges.
type Process struct {
	Command  string
	Args     []string
	Env      []string
	WorkDir  string
	UID, GID int
	Groups   []int
	// Bounding and Ambient are capability masks.
	Bounding, Ambient uint64
	NoNewPrivileges   bool
	// Seccomp is a BPF program with 8 bytes per instruction in host byte order, or empty.
	Seccomp     []byte
	Rlimits     []Rlimit
	OOMScoreAdj int
}

// Rlimit sets both the soft and the hard limit of a resource.
type Rlimit struct {
	Resource int
	Value    uint64
}

// View is the file system that the task sees.
type View struct {
	// Rootfs is the directory whose entries appear at the task's root. Entries, if not empty,
	// selects some of them.
	Rootfs   string
	Entries  []string
	ReadOnly bool
	// Hidden are files and directories of the entries that the task must not see.
	Hidden []string
	// Binds are mounted in order; their sources are paths on the host without symlinks.
	Binds         []Bind
	ReadOnlyPaths []string
	// Devices are created in addition to the standard ones.
	Devices []Device
	// Nested lets the task mount /proc for a PID namespace of its own. The task must not be root.
	Nested bool
}

// Device is a device file to create in the task's file system.
type Device struct {
	Path   string
	Block  bool
	Number uint64
}

// Bind mounts Source at Path.
type Bind struct {
	Source, Path string
	Writable     bool
	// Field is the config field that errors refer to.
	Field string
	// Optional skips the mount if its source is missing or mounting fails.
	Optional bool
	// Shadow allows a missing mount point in a read-only directory; see mounter.shadowPoint.
	Shadow bool
	// Propagation is MS_PRIVATE, MS_SHARED, or 0 for a slave mount.
	Propagation int
	// Last delays the mount until the whole view has been built, so that root creates nothing in Source.
	Last bool
}

// Request is a command to run inside the task (EnterName). An agent may send it to an older shim,
// so new fields must be appended and optional.
type Request struct {
	Command       []string
	Env           []string // the complete environment
	TTY           bool
	Rows, Columns uint16
}

// Encode serializes the spec.
func (s *Spec) Encode() []byte { e := &codec{writing: true}; s.code(e); return e.buf }

// DecodeSpec parses the output of Encode and reports whether it is valid.
func DecodeSpec(b []byte) (*Spec, bool) {
	s, d := &Spec{}, &codec{buf: b}
	s.code(d)
	return s, !d.bad && len(d.buf) == 0
}

// Encode serializes the request.
func (r *Request) Encode() []byte { e := &codec{writing: true}; r.code(e); return e.buf }

// DecodeRequest parses the output of Encode and reports whether it is valid.
func DecodeRequest(b []byte) (*Request, bool) {
	r, d := &Request{}, &codec{buf: b}
	r.code(d)
	return r, !d.bad && len(d.buf) == 0
}

func (s *Spec) code(c *codec) {
	c.str(&s.BootID)
	c.str(&s.Task)
	c.str(&s.LogsDir)
	c.int(&s.MaxFiles)
	c.int64(&s.MaxFileBytes)
	c.strs(&s.ShimProcs)
	c.strs(&s.TaskProcs)
	c.str(&s.Killer.KillFile)
	c.str(&s.Killer.FreezeFile)
	c.str(&s.Killer.Procs)
	c.str(&s.OOMFile)
	c.bool(&s.PIDPrivate)
	c.bool(&s.IPCPrivate)
	c.bool(&s.UTSPrivate)
	c.str(&s.NetNS)
	c.str(&s.Hostname)

	c.str(&s.Command)
	c.strs(&s.Args)
	c.strs(&s.Env)
	c.str(&s.WorkDir)
	c.int(&s.UID)
	c.int(&s.GID)
	list(c, &s.Groups, func(g *int) { c.int(g) })
	c.uint64(&s.Bounding)
	c.uint64(&s.Ambient)
	c.bool(&s.NoNewPrivileges)
	c.bytes(&s.Seccomp)
	list(c, &s.Rlimits, func(r *Rlimit) { c.int(&r.Resource); c.uint64(&r.Value) })
	c.int(&s.OOMScoreAdj)

	c.str(&s.Rootfs)
	c.strs(&s.Entries)
	c.bool(&s.ReadOnly)
	list(c, &s.Binds, func(b *Bind) {
		c.str(&b.Source)
		c.str(&b.Path)
		c.bool(&b.Writable)
		c.str(&b.Field)
		c.bool(&b.Optional)
		c.bool(&b.Shadow)
		c.int(&b.Propagation)
		c.bool(&b.Last)
	})
	c.strs(&s.ReadOnlyPaths)
	c.strs(&s.Hidden)
	list(c, &s.Devices, func(d *Device) { c.str(&d.Path); c.bool(&d.Block); c.uint64(&d.Number) })
	c.bool(&s.Nested)
}

func (r *Request) code(c *codec) {
	c.strs(&r.Command)
	c.strs(&r.Env)
	c.bool(&r.TTY)
	rows, columns := uint64(r.Rows), uint64(r.Columns)
	c.uint64(&rows)
	c.uint64(&columns)
	r.Rows, r.Columns = uint16(rows), uint16(columns)
}

// codec encodes values, or decodes them in the same order. Numbers are varints; other values are
// length-prefixed. It needs no field numbers, because the same build writes and reads a Spec.
type codec struct {
	writing bool
	buf     []byte
	bad     bool
}

func (c *codec) uint64(v *uint64) {
	if c.writing {
		x := *v
		for ; x >= 0x80; x >>= 7 {
			c.buf = append(c.buf, byte(x)|0x80)
		}
		c.buf = append(c.buf, byte(x))
		return
	}
	var x uint64
	for i := 0; i < len(c.buf) && i < 10; i++ {
		x |= uint64(c.buf[i]&0x7f) << (7 * i)
		if c.buf[i] < 0x80 {
			*v, c.buf = x, c.buf[i+1:]
			return
		}
	}
	c.bad = true
}

// Encoding must not write to the value, because specs share their default lists.

func (c *codec) int64(v *int64) {
	u := uint64(*v)
	if c.uint64(&u); !c.writing {
		*v = int64(u)
	}
}

func (c *codec) int(v *int) {
	u := uint64(*v)
	if c.uint64(&u); !c.writing {
		*v = int(u)
	}
}

func (c *codec) bool(v *bool) {
	var u uint64
	if *v {
		u = 1
	}
	if c.uint64(&u); !c.writing {
		*v = u == 1
	}
}

// length encodes or decodes a length prefix. An invalid one decodes as 0.
func (c *codec) length(n int) int {
	u := uint64(n)
	c.uint64(&u)
	if !c.writing && (c.bad || u > uint64(len(c.buf))) {
		c.bad = true
		return 0
	}
	return int(u)
}

func (c *codec) bytes(v *[]byte) {
	n := c.length(len(*v))
	if c.writing {
		c.buf = append(c.buf, *v...)
		return
	}
	*v, c.buf = c.buf[:n:n], c.buf[n:]
}

func (c *codec) str(v *string) {
	b := []byte(*v)
	if c.bytes(&b); !c.writing {
		*v = string(b)
	}
}

func (c *codec) strs(v *[]string) { list(c, v, func(s *string) { c.str(s) }) }

func list[T any](c *codec, v *[]T, item func(*T)) {
	n := c.length(len(*v))
	if !c.writing {
		*v = make([]T, n)
	}
	for i := range *v {
		if c.bad {
			return
		}
		item(&(*v)[i])
	}
}

// Failure is an error from a stage or shim, with the fields of a problem.Error.
type Failure struct {
	Kind, Field, Reason string
}

// Failure kinds. The values match the kinds of package problem.
const (
	kindInvalid     = "invalid"
	kindUnavailable = "unavailable"
	kindNotFound    = "not_found"
	kindUnsupported = "unsupported"
)

func (f *Failure) Error() string { return f.Reason }

// Encode serializes the failure.
func (f *Failure) Encode() []byte {
	e := &codec{writing: true}
	f.code(e)
	return e.buf
}

// DecodeFailure parses the output of Encode and reports whether it is valid.
func DecodeFailure(b []byte) (*Failure, bool) {
	f, d := &Failure{}, &codec{buf: b}
	f.code(d)
	return f, !d.bad && len(d.buf) == 0
}

func (f *Failure) code(c *codec) {
	c.str(&f.Kind)
	c.str(&f.Field)
	c.str(&f.Reason)
}

// failure converts an error to a Failure.
func failure(kind, field, operation string, err error) *Failure {
	return &Failure{Kind: kind, Field: field, Reason: operation + ": " + err.Error()}
}

func itoa(n int) string { return strconv.Itoa(n) }
