package resource

import (
	"regexp"
	"sync"
)

// Pattern is a regular expression for a field of a kind, a spec or the configuration. It is compiled when it is first used, because
// every program links all kinds, and bounded repetitions such as {1,256} take long to compile.
type Pattern string

var compiled sync.Map // of *regexp.Regexp, by Pattern

// MatchString reports whether s contains a match.
func (p Pattern) MatchString(s string) bool {
	re, ok := compiled.Load(p)
	if !ok {
		re = regexp.MustCompile(string(p))
		compiled.Store(p, re)
	}
	return re.(*regexp.Regexp).MatchString(s)
}

// Parts of expressions that match addresses.
const (
	HostPattern = `([A-Za-z0-9]([A-Za-z0-9.-]{0,251}[A-Za-z0-9])?|\[[0-9A-Fa-f:.]{2,45}\])`
	PortPattern = `(:[0-9]{1,5})?`
)

var (
	hostName = Pattern(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z]([a-z0-9-]{0,61}[a-z0-9])?$`)
	// VariableName matches the path of a variable.
	VariableName = Pattern(`^[\w.-]+(/[\w.-]+)*$`)
	// VMName matches the name of a VM. It leaves space for a disk's name in the name of a volume.
	VMName = Pattern(`^[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?$`)
)

// ServiceURL matches an HTTP or HTTPS URL without credentials or a query.
var ServiceURL = Pattern(`^https?://` + HostPattern + PortPattern + `(/[A-Za-z0-9._~-]{1,128})*/?$`)
