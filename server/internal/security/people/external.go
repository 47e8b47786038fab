package people

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/oidc"
	"github.com/berthd/berth/server/internal/security/people/directory"
)

// OIDCCreator starts Token.created_by of an OIDC login.
const OIDCCreator = "oidc:"

// external returns the account of a directory's or a provider's user, which is new and has no name
// at the first login. Accounts are never matched by name.
func (s *Service) external(view *state.View, source berthv1.User_Source, id string) (*account, error) {
	if user := view.ExternalUser(source, id); user != nil {
		return s.load(view, user.GetId())
	}
	a := newAccount("", source)
	a.ExternalId = id
	return a, nil
}

// describe copies what every external source reports. If another user has the name, the account
// keeps its own, or gets one with a suffix. So does a name with other characters, which could otherwise
// turn into somebody else's.
func (a *account) describe(view *state.View, reported, displayName string, groups []string) {
	const suffixLen = 8
	name := strings.TrimLeft(invalidInNames.ReplaceAllString(lowerASCII(reported), "-"), ".@+-")
	if name == lowerASCII(reported) && isName(name) && view.UserNamed(name) == nil {
		a.Name = name
	}
	a.Name = cmp.Or(a.GetName(), cmp.Or(name[:min(len(name), maxName-suffixLen-1)], "user")+"-"+a.GetId()[:suffixLen])
	if a.DisplayName = ""; isText(displayName) {
		a.DisplayName = displayName
	}
	a.Groups = slices.DeleteFunc(sortedSet(groups), func(g string) bool { return !isGroup(g) })
	a.Groups = a.Groups[:min(len(a.Groups), maxGroups)]
}

// follow copies a directory entry. A nil entry ends the user's logins. It only suspends the other
// tokens, so that a mistake in the directory can be undone.
func (a *account) follow(view *state.View, entry *directory.Entry) {
	if a.RemovedFromDirectory = entry == nil; entry == nil {
		a.change.Revoke = berthv1.UserChanged_logins
		return
	}
	a.ExternalId, a.DirectorySshKeys = entry.ID, nil
	a.describe(view, entry.Name, entry.DisplayName, entry.Groups)
	for _, key := range sortedSet(entry.SSHKeys) {
		if utf8.ValidString(key) && checkKey(key) == nil && len(a.GetDirectorySshKeys()) < maxKeys {
			a.DirectorySshKeys = append(a.DirectorySshKeys, strings.TrimSpace(key))
		}
	}
	a.followUnix(view, entry.Unix)
}

// oidcAccount is like external. A first login claims the pending user of its verified email address.
func (s *Service) oidcAccount(view *state.View, u oidc.User) (*account, error) {
	id, pending := u.Issuer+" "+u.Subject, view.UserNamed(lowerASCII(u.VerifiedEmail))
	if !Pending(pending) || view.ExternalUser(berthv1.User_oidc, id) != nil {
		return s.external(view, berthv1.User_oidc, id)
	}
	a, err := s.load(view, pending.GetId())
	if err == nil {
		a.ExternalId, a.InvitingProject = id, ""
	}
	return a, err
}

// OIDCLogin updates and logs in a user whom the provider has authenticated. unmapped is the error
// for a user without a mapped group, or nil. A user without any permission is refused, and is not
// created, because a public provider authenticates everyone.
func (s *Service) OIDCLogin(ctx context.Context, u oidc.User, unmapped error) (issued *berthv1.IssuedToken, err error) {
	var refusal error
	_, err = s.write(ctx, func(view *state.View) (*account, error) {
		a, err := s.oidcAccount(view, u)
		if err != nil {
			return nil, err
		}
		a.describe(view, u.Name, u.DisplayName, u.Groups)
		a.followUnix(view, u.Unix)
		if err := s.config.Rules.checkUser(a.User); err != nil {
			return nil, err
		}
		if refusal = nil; !s.config.Rules.ofUser(view, a.User).Permissions.Empty() {
			issued, err = a.logIn(ctx, OIDCCreator+u.Subject, u.TTL)
			return a, err
		}
		_, _, lost := s.config.Rules.OIDCGroups.Bindings(view, a.GetGroups())
		refusal = cmp.Or(unmapped, lost, error(problem.New(problem.Denied, "", "the roles of user %q grant nothing", a.GetName()).
			WithRemedy("ask an administrator to check auth.oidc.groups")))
		if stored := view.User(a.GetId()); stored == nil || Pending(stored) || proto.Equal(stored, a.User) {
			return nil, refusal
		}
		return a, nil // the user's other tokens lose the groups too
	})
	if err = cmp.Or(err, refusal); err != nil {
		return nil, err
	}
	return issued, nil
}

// unreachable logs why the directory gave no answer. Its error omits the cause, because anonymous
// callers receive it.
func (s *Service) unreachable(err error) error {
	s.warnings.Do(func() { s.host.Log.Warn("cannot query the directory", "error", err) })
	return problem.New(problem.Unavailable, "", "the directory did not answer").WithRemedy("retry later; the leader's log has the cause")
}

// recheckDirectory applies the directory's changes to its users until ctx is cancelled.
func (s *Service) recheckDirectory(ctx context.Context) {
	interval := s.config.Directory.RecheckInterval()
	c := controller.Controller[struct{}]{
		Name: "directory", Log: s.host.Log, MaxBackoff: min(interval, time.Minute), Sources: []controller.Source[struct{}]{controller.Once},
		Reconcile: func(ctx context.Context, _ struct{}) (time.Duration, error) {
			err := s.config.Directory.Connect(ctx, func(session *directory.Session) error { return s.recheck(ctx, session) })
			if err != nil {
				s.recordOutage(err)
				return 0, fmt.Errorf("cannot recheck the directory's users, who keep their access: %w", err)
			}
			return interval, nil
		},
	}
	c.Run(ctx)
	s.outage.Store(nil)
}

// recheck fails only if the session does. A user whose lookup fails stays unchanged until the next pass.
func (s *Service) recheck(ctx context.Context, session *directory.Session) error {
	failed, last := 0, error(nil)
	for user := range s.host.Store.View().Users("") {
		if user.GetSource() != berthv1.User_ldap {
			continue
		}
		entry, err := session.Find(directory.Query{ID: user.GetExternalId()})
		if err == nil {
			err = s.applyEntry(ctx, user, entry)
		}
		if directory.Broken(err) || ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		}
		if err != nil {
			failed, last = failed+1, err
		}
	}
	if s.recordOutage(last); failed > 0 {
		s.host.Log.Warn("cannot recheck some directory users, who keep their access", "users", failed, "error", last)
	}
	return nil
}

var errUnchanged = errors.New("the user is unchanged")

func (s *Service) applyEntry(ctx context.Context, user *berthv1.User, entry *directory.Entry) error {
	stored, err := s.update(ctx, user.GetId(), func(a *account) error {
		view := s.host.Store.View()
		if a.follow(view, entry); proto.Equal(a.User, view.User(a.GetId())) {
			return errUnchanged
		}
		return nil
	})
	if errors.Is(err, errUnchanged) || problem.Is(err, problem.NotFound) {
		return nil
	}
	if err == nil {
		s.host.Log.Info("updated a user from the directory", "user", stored.GetName(), "removed", stored.GetRemovedFromDirectory(), "groups", stored.GetGroups())
	}
	return err
}
