// Package heaplimit ends a process that parses untrusted input when it uses too much memory. An rlimit cannot
// do this: it also counts address space that the runtime has reserved or released.
package heaplimit

import (
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// ExitCode is the exit code of a process that has exceeded its limit.
const ExitCode = 4

// Set limits the heap and the stacks to a number of bytes. Call it at most once.
func Set(limit uint64) {
	debug.SetMemoryLimit(int64(limit * 2 / 3)) // collect garbage well before the limit is reached
	go func() {
		samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		for range time.Tick(time.Millisecond) {
			if metrics.Read(samples); samples[0].Value.Uint64()+samples[1].Value.Uint64() > limit {
				os.Exit(ExitCode)
			}
		}
	}()
}
