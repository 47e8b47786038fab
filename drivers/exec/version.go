package exec

import (
	"os"
	"strconv"
	"strings"

	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/problem"
)

// recordVersion returns the state version in a record's first line, or 0 if there is none.
func recordVersion(record string) int {
	header, _, _ := strings.Cut(record, "\n")
	number, ok := strings.CutPrefix(header, shim.RecordPrefix)
	v, err := strconv.Atoi(number)
	if !ok || err != nil {
		return 0
	}
	return v
}

// checkVersion refuses a state directory that a newer shim wrote. Treating it as empty would
// start the task a second time.
func (s stateDir) checkVersion() error {
	record, _ := os.ReadFile(s.path(shim.RecordFile)) // a missing record has no version
	if v := recordVersion(string(record)); v > shim.StateVersion() {
		return problem.New(problem.Unsupported, s.path(shim.RecordFile), "the shim state has version %d, but this agent supports up to %d", v, shim.StateVersion()).
			WithRemedy("upgrade the agent")
	}
	return nil
}
