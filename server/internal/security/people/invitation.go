package people

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/people/password"
)

const (
	invitationTTL = 7 * 24 * time.Hour
	// invitationPrefix starts a secret, which continues with the user's ID, "_" and a random key.
	invitationPrefix = "berthinvite_"
)

func digest(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}

// invite replaces the user's invitation. The secret is in the URL's fragment, which browsers do not send.
func (a *account) invite(ctx context.Context, consoleURL string) *berthv1.UserInvitation {
	secret := invitationPrefix + a.GetId() + "_" + rand.Text()
	a.secrets.InvitationHash, a.InvitationExpireTime = digest(secret), timestamppb.New(time.Now().Add(invitationTTL))
	a.InvitedById = CallerID(ctx)
	return &berthv1.UserInvitation{Url: consoleURL + "invitation#" + secret, Secret: secret, ExpireTime: a.GetInvitationExpireTime()}
}

func (a *account) closeInvitation() { a.secrets.InvitationHash, a.InvitationExpireTime = nil, nil }

// RenewInvitation replaces the invitation of a user who has never accepted one, if authorize permits that.
func (s *Service) RenewInvitation(ctx context.Context, userID string, authorize func(*state.View, *berthv1.User) error) (*berthv1.InvitedUser, error) {
	var invitation *berthv1.UserInvitation
	user, err := s.update(ctx, userID, func(a *account) error {
		if !a.Invited() || !a.Active() {
			return problem.New(problem.Conflict, "name", "user %q is not waiting for a first invitation", a.GetName()).
				WithRemedy("an administrator resets a password with berth user reset")
		}
		if err := authorize(s.host.Store.View(), a.User); err != nil {
			return err
		}
		invitation = a.invite(ctx, s.consoleURL())
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &berthv1.InvitedUser{User: user, Invitation: invitation}, nil
}

// invited returns the account that an invitation's secret or URL is valid for.
func (s *Service) invited(invitation string) (*account, error) {
	secret := strings.TrimSpace(invitation[strings.LastIndexByte(invitation, '#')+1:])
	rest, ok := strings.CutPrefix(secret, invitationPrefix)
	if !ok {
		return nil, problem.New(problem.Invalid, "invitation", "malformed invitation").WithRemedy("use the whole link, including the part after #")
	}
	const remedy = "ask its sender for a new one"
	invalid := problem.New(problem.Unauthenticated, "", "the invitation is not valid: it was used, replaced or withdrawn").WithRemedy(remedy)
	id, _, _ := strings.Cut(rest, "_")
	a, err := s.load(s.host.Store.View(), id)
	switch {
	case problem.Is(err, problem.NotFound):
		return nil, invalid
	case err != nil:
		return nil, err
	case subtle.ConstantTimeCompare(digest(secret), a.secrets.GetInvitationHash()) != 1:
		return nil, invalid
	case !s.config.Rules.senderStands(s.host.Store.View(), a.User):
		return nil, problem.New(problem.Unauthenticated, "", "the invitation is not valid: its sender has lost access").
			WithRemedy("ask an owner of the project or an administrator for a new one")
	case !time.Now().Before(a.GetInvitationExpireTime().AsTime()):
		return nil, problem.New(problem.Unauthenticated, "", "the invitation expired at %s", a.GetInvitationExpireTime().AsTime().Format(time.RFC3339)).WithRemedy(remedy)
	}
	return a, s.config.Rules.checkUser(a.User)
}

// CheckInvitation implements UserService.
func (s *Service) CheckInvitation(_ context.Context, q *berthv1.CheckInvitationRequest) (*berthv1.CheckInvitationResponse, error) {
	a, err := s.invited(q.GetInvitation())
	if err != nil {
		return nil, err
	}
	return &berthv1.CheckInvitationResponse{Username: a.GetName()}, nil
}

// AcceptInvitation implements UserService. It issues no login, so that the link of a reset does
// not bypass a second factor.
func (s *Service) AcceptInvitation(ctx context.Context, q *berthv1.AcceptInvitationRequest) (*berthv1.AcceptInvitationResponse, error) {
	invited, err := s.invited(q.GetInvitation())
	if err != nil {
		return nil, err
	}
	if err := password.Check("password", q.GetPassword(), invited.GetName()); err != nil {
		return nil, err
	}
	hash, err := s.hasher.Hash(ctx, q.GetPassword())
	if err != nil {
		return nil, err
	}
	resp := &berthv1.AcceptInvitationResponse{Username: invited.GetName()}
	_, err = s.update(ctx, invited.GetId(), func(a *account) error {
		if _, err := s.invited(q.GetInvitation()); err != nil { // a concurrent call may have used it
			return err
		}
		a.closeInvitation()
		resp.DeviceKey = a.setPassword(hash)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}
