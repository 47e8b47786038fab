package specfile

import (
	"testing"
)

// A shell must parse the command line that a plan prints into the same variables.
func TestSpecFlagsCommandLine(t *testing.T) {
	f := SpecFlags{Vars: []string{"count=3", "greeting=it's two words", "empty="}, VarFiles: []string{"/etc/my vars.hcl", ""}}
	const want = ` -var count=3 -var 'greeting=it'"'"'s two words' -var empty= -var-file '/etc/my vars.hcl' -var-file ''`
	if got := f.CommandLine(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
