package jobspec

import (
	"cmp"
	"strings"

	"github.com/berthd/berth/internal/placeholder"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// unitWarnings reports amounts that were probably written in another unit.
func unitWarnings(t *berthv1.Task, where string, warn func(string, ...any)) {
	r := t.GetResources()
	cores, memory := uint64(r.GetCpuMilli())/1000, cmp.Or(r.GetMemoryMib(), defaultMemory)
	if cores >= 400 || cores >= 20 && memory/cores < 256 && len(r.GetHugepages()) == 0 {
		warn(`%s: cpu = %d means %d cores; did you mean "%dm"?`, where, cores, cores, cores)
	}
	switch {
	case memory <= 4 && t.GetDriver() != "mock":
		warn(`%s: memory = %d means %d MiB; did you mean "%dGiB"?`, where, memory, memory, memory)
	case memory >= 16<<20:
		warn(`%s: memory = %d means %d TiB, because a plain number is in MiB; add a unit`, where, memory, memory>>20)
	}
}

// envWarnings reports env values that refer to other entries of env, which the agent does not resolve.
func envWarnings(t *berthv1.Task, where string, warn func(string, ...any)) {
	for _, key := range sortedKeys(t.GetEnv()) {
		if value := t.GetEnv()[key]; strings.Contains(value, "${") {
			_, _ = placeholder.Expand(value, func(name string) (string, bool) { // Validate reports errors
				_, set := t.GetEnv()[name]
				if set {
					warn("%s: ${%s} in env %s is passed literally, because env values cannot refer to each other", where, clip(name), clip(key))
				}
				return "", set
			})
		}
	}
}
