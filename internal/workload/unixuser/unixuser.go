// Package unixuser holds the rules that clients, servers and agents share about jobs that run as their
// submitter: valid Unix identities, and the directories that can be shared with such jobs.
package unixuser

import (
	"math"
	"os"
	"os/user"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode"
	"unicode/utf8"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// MaxGroups limits the supplementary groups of a user.
	MaxGroups = 1000
	// MaxDirectories limits the shared directories of a node pool.
	MaxDirectories = 64

	maxPath = 4096
)

// IsID reports whether a job may have a user or group ID. It excludes root, and the value that system
// calls take as "no change".
func IsID(id uint32) bool { return id > 0 && id < math.MaxUint32 }

// IsPath reports whether text is a clean, absolute path that fits in a line of /etc/passwd.
func IsPath(text string) bool {
	return path.IsAbs(text) && path.Clean(text) == text && len(text) <= maxPath && utf8.ValidString(text) &&
		!strings.ContainsFunc(text, func(r rune) bool { return r == ':' || unicode.IsControl(r) })
}

// Identity is a berthv1.UnixIdentity or a berthv1.UnixUser.
type Identity interface {
	GetUid() uint32
	GetGid() uint32
	GetGroups() []uint32
	GetHome() string
}

// CheckIdentity returns an error unless jobs may run with an identity.
func CheckIdentity(field string, id Identity) error {
	switch {
	case !IsID(id.GetUid()) || !IsID(id.GetGid()):
		return problem.New(problem.Invalid, field, "invalid Unix identity %d:%d", id.GetUid(), id.GetGid()).WithRemedy("set both IDs, and neither to 0")
	case len(id.GetGroups()) > MaxGroups || slices.ContainsFunc(id.GetGroups(), func(gid uint32) bool { return !IsID(gid) }):
		return problem.New(problem.Invalid, field+".groups", "invalid supplementary groups").WithRemedy("use at most %d IDs other than 0", MaxGroups)
	case id.GetHome() != "" && !IsPath(id.GetHome()):
		return problem.New(problem.Invalid, field+".home", "invalid home directory %.80q", id.GetHome()).WithRemedy("use an absolute path, such as /home/alice")
	}
	return nil
}

// reserved lists the directories of a task's own file system, and the host's that must stay out of it.
var reserved = []string{"/alloc", "/berth", "/dev", "/etc", "/local", "/proc", "/run", "/secrets", "/sys"}

// CheckDirectories returns an error unless all directories can be shared.
func CheckDirectories(field string, dirs []string) error {
	if len(dirs) > MaxDirectories {
		return problem.New(problem.Invalid, field, "%d directories exceed the limit of %d", len(dirs), MaxDirectories).WithRemedy("list their parents")
	}
	for _, dir := range dirs {
		if !IsPath(dir) {
			return problem.New(problem.Invalid, field, "invalid directory %.80q", dir).WithRemedy("use an absolute path without a final slash, such as /home")
		}
		if dir == "/" || Within(reserved, dir) {
			return problem.New(problem.Invalid, field, "%s cannot be shared", dir).WithRemedy("use a directory other than / and outside %s", strings.Join(reserved, ", "))
		}
	}
	return nil
}

// Within reports whether a clean path is one of the directories or below one.
func Within(dirs []string, file string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return file == dir || strings.HasPrefix(file, dir+"/") })
}

// Applies reports whether a task of a job runs as the job's submitter. Tasks that an operator injects do not.
func Applies(job *berthv1.Job, t *berthv1.Task) bool {
	return job.GetRunAsSubmitter() && !t.IsInjected() && !t.IsMeshSidecar()
}

// Local returns the identity of this process, which a client states to a cluster without access control.
// Its shared directories are the home and working directories. The result is usable even with the
// error, which is returned for root.
func Local() (*berthv1.UnixUser, error) {
	u := &berthv1.UnixUser{Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid()), Name: strconv.Itoa(os.Getuid())}
	if account, err := user.LookupId(u.GetName()); err == nil {
		u.Name = strings.ToValidUTF8(account.Username, "")
	}
	groups, _ := os.Getgroups() // without them, the job has less access
	for _, gid := range groups {
		if IsID(uint32(gid)) {
			u.Groups = append(u.Groups, uint32(gid))
		}
	}
	if home := path.Clean(os.Getenv("HOME")); IsPath(home) {
		u.Home = home
	}
	current, _ := syscall.Getwd()
	for _, dir := range []string{u.GetHome(), current} {
		if _, err := os.Stat(dir); err == nil && CheckDirectories("", []string{dir}) == nil && !Within(u.GetSharedDirectories(), dir) {
			u.SharedDirectories = append(u.SharedDirectories, dir)
		}
	}
	return u, CheckStated(u)
}

// CheckStated returns an error unless a cluster without access control accepts a client's identity.
func CheckStated(u *berthv1.UnixUser) error {
	const field = "job.run_as_submitter"
	if u.GetUid() == 0 {
		return problem.New(problem.Denied, field, "a job cannot run as root").WithRemedy("submit it from an ordinary Unix account, without sudo")
	}
	if err := CheckIdentity(field, u); err != nil {
		return err
	}
	if name := u.GetName(); name == "" || len(name) > 128 || strings.ContainsFunc(name, func(r rune) bool { return r == ':' || r == '/' || unicode.IsControl(r) }) {
		return problem.New(problem.Invalid, field, "invalid user name %.80q", name)
	}
	return CheckDirectories(field, u.GetSharedDirectories())
}
