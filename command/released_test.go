package command

import (
	"strings"
	"testing"
)

func TestReleasedCommandsStillResolve(t *testing.T) {
	a, _, _ := testApp()
	root := root(a)
	check := func(name, want string, hidden bool) {
		cmd, rest, err := root.Find(strings.Fields(name))
		if err != nil || len(rest) > 0 || cmd.CommandPath() != "berth "+want || cmd.Hidden != hidden {
			t.Errorf("%s resolves to %s %v (hidden: %t), error %v", name, cmd.CommandPath(), rest, cmd.Hidden, err)
		}
	}
	for old, successor := range superseded {
		check(old, old, true)
		check(successor, successor, false)
	}
	for name, verb := range formerVerbs {
		check(strings.Fields(name)[0]+" "+verb, name, false)
	}
}
