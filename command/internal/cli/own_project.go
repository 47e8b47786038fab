package cli

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/client"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ownProjectTimeout limits the delay of a command whose server does not answer.
const ownProjectTimeout = 2 * time.Second

// OwnProject returns the project in which a caller's commands start. It returns "" unless the caller has exactly one,
// and can at most read elsewhere. Any owner can add a user to a project, which must not redirect that user's secrets.
func OwnProject(caller *berthv1.Caller) string {
	projects := caller.GetProjects()
	if len(projects) != 1 || slices.ContainsFunc(caller.GetPermissions().GetNamespaces(), func(rule *berthv1.NamespaceRule) bool {
		return rule.GetName() != projects[0] && !slices.Equal(rule.GetCapabilities(), []string{"read"})
	}) {
		return ""
	}
	return projects[0]
}

// ownProject asks the cluster for the project of a token from the flags or the environment. A saved login has its
// namespace already. After a failure it returns "", and the command's own call reports the cause.
func (f *connectionFlags) ownProject(getenv func(string) string, cfg client.Config) string {
	if f.Offline || cmp.Or(f.Token, getenv(Environment["token"])) == "" {
		return ""
	}
	key := cfg.Address + " " + cfg.Token
	if project, ok := f.projects[key]; ok {
		return project
	}
	cfg.RetryFor = -1
	c, err := client.New(cfg)
	if err != nil {
		return ""
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), ownProjectTimeout)
	defer cancel()
	caller, _ := c.Auth.GetCaller(ctx, &berthv1.GetCallerRequest{Stale: true})
	f.projects = map[string]string{key: OwnProject(caller)}
	return f.projects[key]
}
