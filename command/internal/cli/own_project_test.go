package cli

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOwnProject(t *testing.T) {
	for _, c := range []struct{ projects, other, capabilities, want string }{
		{"", "", "", ""},
		{"shop", "", "", "shop"},
		{"shop", "*", "read", "shop"},
		{"shop", "*", "read submit", ""},
		// An owner of "evil" has added a user who works elsewhere.
		{"evil shop", "", "", ""},
		{"evil", "shop", "read submit", ""},
		{"evil", "team-*", "secret-write", ""},
	} {
		caller := &berthv1.Caller{Projects: strings.Fields(c.projects), Permissions: &berthv1.Policy{}}
		for _, name := range caller.GetProjects() {
			caller.Permissions.Namespaces = append(caller.Permissions.Namespaces, &berthv1.NamespaceRule{Name: name, Capabilities: []string{"read", "submit"}})
		}
		if c.other != "" {
			caller.Permissions.Namespaces = append(caller.Permissions.Namespaces, &berthv1.NamespaceRule{Name: c.other, Capabilities: strings.Fields(c.capabilities)})
		}
		if got := OwnProject(caller); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
