package translate

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/hashicorp/hcl/v2"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// HostGateway stands for the host's address in extra_hosts.
const HostGateway = "host-gateway"

// KindIf returns Differs if the condition holds, and otherwise Info.
func KindIf(differs bool) Kind {
	if differs {
		return Differs
	}
	return Info
}

// SortedKeys returns the keys of m in order.
func SortedKeys[M ~map[string]V, V any](m M) []string { return slices.Sorted(maps.Keys(m)) }

var mountPassword = regexp.MustCompile(`(pass(?:word)?=)[^,]*`)

// mountSource returns the source and options of a volume of Docker's local driver. Docker passes an
// NFS server to the kernel in the option addr, whereas mount.nfs reads it from the device.
func mountSource(kind, list, device string) (string, []string) {
	options := strings.Split(list, ",")
	i := slices.IndexFunc(options, func(option string) bool { return strings.HasPrefix(option, "addr=") })
	if export := strings.TrimPrefix(device, ":"); i >= 0 && strings.HasPrefix(kind, "nfs") && path.IsAbs(export) {
		host := strings.Trim(strings.TrimPrefix(options[i], "addr="), "[]")
		if strings.Contains(host, ":") {
			host = "[" + host + "]"
		}
		device, options = host+":"+export, slices.Delete(options, i, i+1)
	}
	return device, options
}

// mountCommand returns the command that mounts a volume of Docker's local driver.
func mountCommand(kind, list, device string) string {
	device, options := mountSource(kind, list, device)
	list = mountPassword.ReplaceAllString(cmp.Or(strings.Join(options, ","), "defaults"), "${1}PASSWORD")
	return fmt.Sprintf("mount -t %s -o %s %s DIRECTORY", shellescape.Quote(kind), shellescape.Quote(list), shellescape.Quote(device))
}

// ComposeMemory is the reservation of a service that has none. Berth needs one to place it.
const ComposeMemory = 128 << 20

// Literal escapes text so that the agent does not interpolate it.
func Literal(text string) string { return strings.ReplaceAll(text, "${", "$${") }

// Images that watch other containers.
var (
	AutohealImage   = regexp.MustCompile(`(^|/)willfarrell/autoheal([:@]|$)`)
	WatchtowerImage = regexp.MustCompile(`(^|/)watchtower([:@]|$)`)
	// WatcherExtra matches the settings for features other than restarting and updating.
	WatcherExtra = regexp.MustCompile(`(?i)notif|webhook|apprise|script|http.api|lifecycle|monitor.only|no.restart|run.once`)
)

// UpdateStep replaces Watchtower. Like Watchtower, it restarts a task only if its tag has moved.
const UpdateStep = `set pull_policy = "always", and run this from cron on Watchtower's schedule: ` +
	`d=$(skopeo inspect -f '{{.Digest}}' docker://IMAGE) && ! grep -qs "$d" GROUP.digest && berth job restart -group GROUP JOB && echo "$d" > GROUP.digest`

// HealStep replaces autoheal.
const HealStep = `Berth restarts a task whose check has on = "both"; set that in the other jobs that autoheal watched`

// AddFilesystem adds a filesystem block to a storage pool.
func AddFilesystem(pool *Block, kind, source string) *Block {
	b := pool.Add("filesystem", "")
	b.SetText("type", kind)
	b.SetText("source", source)
	return b
}

// MaxParentName leaves space for the suffix of a scheduled or dispatched child.
const MaxParentName = 47

// Loopback is the IPv4 loopback address.
const Loopback = "127.0.0.1"

// IsZeroDuration reports whether text is 0, with or without a unit.
func IsZeroDuration(text string) bool { return strings.TrimRight(text, "hms") == "0" }

// Steps returns the names in a traversal, up to the first numeric index.
func Steps(t hcl.Traversal) []string {
	names := []string{t.RootName()}
	for _, step := range t[1:] {
		if attr, ok := step.(hcl.TraverseAttr); ok {
			names = append(names, attr.Name)
		} else if index, ok := step.(hcl.TraverseIndex); ok && index.Key.Type() == cty.String {
			names = append(names, index.Key.AsString())
		} else {
			break
		}
	}
	return names
}

// SignalName returns the name of a signal as Berth spells it.
func SignalName(name string) string {
	if name == "" {
		return ""
	}
	return "SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG")
}

// Absolute resolves a path against Nomad's task directory, which corresponds to a Berth task's root.
func Absolute(p string) string {
	if p == "" || strings.HasPrefix(p, "${") || strings.HasPrefix(p, "\ufdd0") {
		return p
	}
	return path.Join("/", p)
}

// CheckDocuments validates declarations as berth apply does, and returns the jobs among them.
func CheckDocuments(text []byte) (jobs []*berthv1.Job, err error) {
	docs, err := jobspec.ParseDocuments([]jobspec.File{{Name: "output", Data: text}}, jobspec.Options{Format: jobspec.HCL}, DocumentKinds())
	if err != nil {
		return nil, err
	}
	for _, doc := range docs {
		if job, ok := doc.Spec.(*berthv1.Job); ok {
			jobs = append(jobs, job)
		} else if kind := resource.Lookup(doc.Kind); kind != nil {
			jobspec.ApplyDefaults(doc.Spec)
			if _, err = kind.Check(doc.Spec); err == nil {
				err = kind.About().CheckName(doc.Name)
			}
			if err != nil {
				return nil, fmt.Errorf("%s: %s %q: %w", doc.Place(""), doc.Kind, doc.Name, err)
			}
		}
	}
	return jobs, nil
}
