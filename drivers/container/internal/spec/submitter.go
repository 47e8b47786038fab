package spec

import (
	"os"
	"path"
	"slices"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/internal/submitter"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/problem"
)

// confine keeps the runtime, which is root, out of the shared directories of a task that runs as its
// submitter.
//
// They are mounted last, so that no mount point is created in them through a symlink of the image. The
// task enters its working directory with its own rights, and the image's setuid programs have no effect.
func (b *Builder) confine() {
	dirs, confined := submitter.SharedDirectories(b.task)
	if !confined {
		return
	}
	shared := func(m specs.Mount) int {
		if slices.ContainsFunc(dirs, func(s drivers.Mount) bool { return s.Source == m.Source && s.Destination == path.Clean(m.Destination) }) {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(b.Spec.Mounts, func(x, y specs.Mount) int { return shared(x) - shared(y) })
	p := b.Spec.Process
	p.Args, p.Cwd, p.NoNewPrivileges = append([]string{stepd.Chdir, p.Cwd}, p.Args...), "/", true
}

// CheckMountPoints refuses a task that runs as its submitter if the runtime could follow a symlink from /dev or from
// one shared directory's mount point into another shared directory. The image is mounted at root.
//
// The symlinks in a mounted directory can change at any time, so no directory may be mounted below another.
func (b *Builder) CheckMountPoints(root string) error {
	shared, confined := submitter.SharedDirectories(b.task)
	if !confined {
		return nil
	}
	refuse := func(format string, args ...any) error {
		return problem.New(problem.Invalid, "", format, args...).WithRemedy("a container with run_as_submitter needs separate mount points without symlinks")
	}
	points, own := []string{"/dev"}, []string(nil)
	for _, m := range b.Spec.Mounts {
		if info, err := os.Stat(m.Source); m.Type != "bind" || err != nil || !info.IsDir() {
			continue
		}
		points = append(points, m.Destination)
		if !slices.ContainsFunc(shared, func(s drivers.Mount) bool { return s.Source == m.Source && s.Destination == m.Destination }) {
			own = append(own, m.Destination)
		}
	}
	for _, point := range points {
		for dir := point; len(dir) > 1; dir = path.Dir(dir) {
			if info, err := os.Lstat(root + dir); err == nil && info.Mode()&os.ModeSymlink != 0 {
				return refuse("%s is a symlink in the image, and %s is a mount point", dir, point)
			}
			if dir != point && slices.Contains(own, dir) {
				return refuse("%s is below the mount at %s", point, dir)
			}
		}
	}
	for _, point := range own {
		if strings.HasPrefix(point+"/", "/dev/") && point != "/dev/shm" { // the runtime creates the device files last
			return refuse("cannot mount a directory at %s", point)
		}
	}
	return nil
}

// InWorkDir returns the arguments that run a command in the working directory of a container's process.
func InWorkDir(p *specs.Process, command []string) []string {
	if len(p.Args) > 2 && p.Args[0] == stepd.Chdir {
		return slices.Concat(p.Args[:2], command)
	}
	return command
}
