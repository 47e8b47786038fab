package spec

import (
	"cmp"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/userns"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers/internal/grant"
)

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// SetProcess merges the image's command, environment and working directory with the task's.
func (b *Builder) SetProcess(img ocispec.ImageConfig) error {
	c, p := b.Config, b.Spec.Process
	entrypoint, command := img.Entrypoint, img.Cmd
	if len(c.GetEntrypoint()) > 0 {
		entrypoint, command = c.GetEntrypoint(), nil
	}
	if slices.Equal(entrypoint, []string{""}) {
		entrypoint = nil
	}
	if c.GetCommand() != "" {
		command = append([]string{c.GetCommand()}, c.GetArgs()...)
	} else if len(c.GetArgs()) > 0 {
		command = c.GetArgs()
	}
	if p.Args = slices.Concat(entrypoint, command); len(p.Args) == 0 {
		return invalid("command", "image %s has no command to run", c.GetImage()).WithRemedy("set command or entrypoint")
	}
	if c.GetInit() {
		p.Args = append([]string{initPath, "--"}, p.Args...)
	}
	env := []string{defaultPath, "HOSTNAME=" + b.Spec.Hostname}
	if p.Terminal = c.GetTty(); p.Terminal {
		env = append(env, "TERM=xterm")
	}
	if c.GetInit() && c.SharesPIDs() {
		env = append(env, "TINI_SUBREAPER=1") // otherwise tini warns that it is not PID 1
	}
	p.Env = MergeEnv(append(env, img.Env...), b.task.Env)
	p.Cwd = path.Join("/", b.containerPaths(cmp.Or(c.GetWorkDir(), img.WorkingDir)))
	for _, list := range [][]string{p.Args, p.Env} {
		for i := range list {
			list[i] = b.containerPaths(list[i])
		}
	}
	b.confine()
	return nil
}

// containerPaths replaces the host paths of the task's directories, such as the expansion of
// ${BERTH_TASK_DIR}, with their mount points in the container.
func (b *Builder) containerPaths(text string) string {
	for _, m := range b.taskDirs() {
		text = strings.ReplaceAll(text, m.Source, m.Destination)
	}
	return text
}

// MergeEnv returns the NAME=value entries of base with overrides applied, sorted by name.
func MergeEnv(base []string, overrides map[string]string) []string {
	env := map[string]string{}
	for _, entry := range base {
		if name, value, ok := strings.Cut(entry, "="); ok {
			env[name] = value
		}
	}
	maps.Copy(env, overrides)
	list := slices.Sorted(maps.Keys(env))
	for i, name := range list {
		list[i] = name + "=" + env[name]
	}
	return list
}

// setUlimits sets the limits. Unset ones are inherited from the daemon, except that on open files, for which
// containerd 2 has only 1024.
func (b *Builder) setUlimits() {
	p := b.Spec.Process
	p.Rlimits = nil
	if _, set := b.Config.GetUlimits()["nofile"]; !set {
		limit := maxOpenFiles()
		p.Rlimits = append(p.Rlimits, specs.POSIXRlimit{Type: "RLIMIT_NOFILE", Soft: limit, Hard: limit})
	}
	if _, set := b.Config.GetUlimits()["memlock"]; !set && grant.PinsMemory(b.task) {
		limit := grant.MaxMemlock()
		p.Rlimits = append(p.Rlimits, specs.POSIXRlimit{Type: "RLIMIT_MEMLOCK", Soft: limit, Hard: limit})
	}
	for _, name := range slices.Sorted(maps.Keys(b.Config.GetUlimits())) {
		soft, hard, _ := b.Config.Ulimit(name) // validated by Check
		p.Rlimits = append(p.Rlimits, specs.POSIXRlimit{Type: "RLIMIT_" + strings.ToUpper(name), Soft: soft, Hard: hard})
	}
}

// maxOpenFiles returns a high limit that containerd can set. Without the right to raise limits, that is at most
// the hard limit that systemd gives to services.
func maxOpenFiles() uint64 {
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) // fails only for invalid arguments
	if grant.CanRaiseLimits() && !userns.RunningInUserNS() {
		return min(limit.Max, 1<<20)
	}
	return min(limit.Max, 1<<19)
}

// setOOMScore keeps the container from inheriting containerd's score, which is -999 under systemd. It gets the
// agent's plus one, like the shim of a private containerd, but at least 1. With less, the kernel could kill the shim first.
func (b *Builder) setOOMScore() {
	own, _ := os.ReadFile("/proc/self/oom_score_adj")
	score, _ := strconv.Atoi(strings.TrimSpace(string(own)))
	if b.task.BestEffort != nil {
		score = 1000 // the agent sets this too, but the runtime may write later
	}
	b.Spec.Process.OOMScoreAdj = new(min(max(score, 0)+1, 1000))
}
