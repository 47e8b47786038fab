package people

import (
	"context"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxAttempts bounds the repetitions of a change that a key rotation or a namespace's deletion overtook.
const maxAttempts = 3

// account is an editable copy of a user and the user's secrets.
type account struct {
	*berthv1.User
	secrets *berthv1.UserSecrets
	// change is the log entry, without its record.
	change *berthv1.UserChanged
}

func newAccount(name string, source berthv1.User_Source) *account {
	user := &berthv1.User{Id: uuid.NewString(), Name: name, Source: source, CreateTime: timestamppb.Now()}
	return &account{User: user, secrets: &berthv1.UserSecrets{}, change: &berthv1.UserChanged{}}
}

func (s *Service) load(view *state.View, id string) (*account, error) {
	record := view.UserRecord(id)
	if record == nil {
		return nil, problem.New(problem.NotFound, "name", "the user was deleted")
	}
	secrets, err := s.host.Keyring.UserSecrets(view, record)
	return &account{User: proto.CloneOf(record.GetUser()), secrets: secrets, change: &berthv1.UserChanged{}}, err
}

// Find returns the user with an ID or a name.
func Find(view *state.View, nameOrID string) (*berthv1.User, error) {
	if user := view.User(nameOrID); user != nil {
		return user, nil
	}
	if user := view.UserNamed(strings.ToLower(nameOrID)); user != nil {
		return user, nil
	}
	return nil, problem.New(problem.NotFound, "name", "user %.80q not found", nameOrID).WithRemedy("see `berth user list`")
}

// write stores the account that prepare returns, and returns the stored user. prepare may run
// several times.
func (s *Service) write(ctx context.Context, prepare func(*state.View) (*account, error)) (*berthv1.User, error) {
	if err := s.changing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.changing.Release(1)
	for attempt := 1; ; attempt++ {
		a, err := prepare(s.host.Store.View())
		if err != nil {
			return nil, err
		}
		a.HasPassword, a.RecoveryCodesLeft = a.secrets.GetPasswordHash() != "", uint32(len(a.secrets.GetRecoveryHashes()))
		if a.change.Record, err = s.host.Keyring.SealUser(ctx, a.User, a.secrets); err != nil {
			return nil, err
		}
		_, err = s.host.Propose(ctx, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_UserChanged{UserChanged: a.change} })
		if err == nil {
			return s.host.Store.View().User(a.GetId()), nil
		}
		if !problem.Is(err, problem.Conflict) || attempt == maxAttempts {
			return nil, err
		}
	}
}

// update stores the changes that edit makes to an existing user.
func (s *Service) update(ctx context.Context, nameOrID string, edit func(*account) error) (*berthv1.User, error) {
	return s.write(ctx, func(view *state.View) (*account, error) {
		user, err := Find(view, nameOrID)
		if err != nil {
			return nil, err
		}
		a, err := s.load(view, user.GetId())
		if err != nil {
			return nil, err
		}
		return a, edit(a)
	})
}

// updateOwn is like update for the caller, whose login must still be active.
func (s *Service) updateOwn(ctx context.Context, edit func(*account) error) (*berthv1.User, error) {
	return s.update(ctx, rpc.UserOf(ctx).GetId(), func(a *account) error {
		if !s.host.Store.View().Token(rpc.TokenOf(ctx).GetId()).ActiveAt(time.Now()) {
			return problem.New(problem.Unauthenticated, "", "the login has ended").WithRemedy("log in again")
		}
		return edit(a)
	})
}

// endOtherLogins revokes the user's logins other than the caller's.
func (a *account) endOtherLogins(ctx context.Context) {
	a.change.Revoke, a.change.KeepTokenId = berthv1.UserChanged_logins, rpc.TokenOf(ctx).GetId()
}

// logIn adds a login to the change, and returns it with its secret.
func (a *account) logIn(ctx context.Context, createdBy string, ttl time.Duration) (*berthv1.IssuedToken, error) {
	token, secret, err := identity.NewToken(a.GetName(), nil, ttl)
	if err != nil {
		return nil, err
	}
	token.UserId, token.Login, token.CreatedBy, token.Source = a.GetId(), true, createdBy, rpc.SourceOf(ctx)
	a.change.Login, a.LastLoginTime = token, token.GetCreateTime()
	public := proto.CloneOf(token)
	public.SecretHash = nil
	return &berthv1.IssuedToken{Token: public, Secret: secret}, nil
}
