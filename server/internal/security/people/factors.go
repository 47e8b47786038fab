package people

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

const maxFactors = 10

// enrolment is a second factor whose registration has started.
type enrolment struct {
	factor  *berthv1.SecondFactor
	totpKey string
	passkey passkeySession
}

func (a *account) factorIndex(name string) int {
	return slices.IndexFunc(a.GetSecondFactors(), func(f *berthv1.SecondFactor) bool { return f.GetName() == name })
}

// nameFactor returns the name of a new second factor. The default is its kind, with a number if necessary.
func (a *account) nameFactor(name string, kind berthv1.SecondFactor_Kind) (string, error) {
	switch {
	case len(a.GetSecondFactors()) >= maxFactors:
		return "", problem.New(problem.Exhausted, "", "a user can have %d second factors", maxFactors).WithRemedy("remove one first")
	case !isText(name):
		return "", problem.New(problem.Invalid, "name", "invalid name").WithRemedy("use up to %d bytes of printable text", maxText)
	case a.factorIndex(name) >= 0:
		return "", problem.New(problem.Exists, "name", "second factor %q already exists", name).WithRemedy("choose another name")
	}
	name = cmp.Or(name, kind.String())
	for n := 2; a.factorIndex(name) >= 0; n++ {
		name = kind.String() + "-" + strconv.Itoa(n)
	}
	return name, nil
}

// StartSecondFactor implements UserService.
func (s *Service) StartSecondFactor(ctx context.Context, q *berthv1.StartSecondFactorRequest) (*berthv1.StartSecondFactorResponse, error) {
	a, err := s.confirm(ctx, q.GetPassword())
	if err != nil {
		return nil, err
	}
	e, resp := enrolment{factor: &berthv1.SecondFactor{Kind: q.GetKind(), CreateTime: timestamppb.Now()}}, &berthv1.StartSecondFactorResponse{}
	if e.factor.Name, err = a.nameFactor(q.GetName(), q.GetKind()); err != nil {
		return nil, err
	}
	switch q.GetKind() {
	case berthv1.SecondFactor_totp:
		resp, err = newTOTP(a.GetName())
		e.totpKey = resp.GetTotpKey()
	case berthv1.SecondFactor_passkey:
		e.factor.Origin = q.GetOrigin()
		e.passkey, resp.PasskeyOptions, err = a.startPasskeyRegistration(q.GetOrigin())
	default:
		err = problem.New(problem.Invalid, "kind", "the kind is required").WithRemedy("use totp or passkey")
	}
	if err != nil {
		return nil, err
	}
	s.enrolments.put(rpc.TokenOf(ctx).GetId(), e)
	return resp, nil
}

// FinishSecondFactor implements UserService.
func (s *Service) FinishSecondFactor(ctx context.Context, q *berthv1.FinishSecondFactorRequest) (*berthv1.RecoveryCodes, error) {
	login := rpc.TokenOf(ctx).GetId()
	e, ok := s.enrolments.take(login)
	if !ok {
		return nil, problem.New(problem.Conflict, "", "no second factor is being added, or its registration has expired").WithRemedy("start again")
	}
	secret := &berthv1.SecondFactorSecret{TotpKey: e.totpKey}
	if e.factor.GetKind() == berthv1.SecondFactor_passkey {
		var err error
		if secret.Passkey, err = e.passkey.register(q.GetPasskey()); err != nil {
			return nil, err
		}
	} else if !useTOTP(secret, q.GetCode()) {
		s.enrolments.put(login, e)
		return nil, problem.New(problem.Invalid, "code", "the code is wrong").WithRemedy("enter the app's current code, and check the clock of its device")
	}
	resp := &berthv1.RecoveryCodes{}
	_, err := s.updateOwn(ctx, func(a *account) error {
		if _, err := a.nameFactor(e.factor.GetName(), e.factor.GetKind()); err != nil {
			return err
		}
		if len(a.GetSecondFactors()) == 0 {
			a.secrets.SecondFactors, resp.Codes = map[string]*berthv1.SecondFactorSecret{}, a.newRecoveryCodes()
			a.endOtherLogins(ctx) // they have shown only the password
		}
		a.SecondFactors, a.secrets.SecondFactors[e.factor.GetName()] = append(a.SecondFactors, e.factor), secret
		return nil
	})
	return resp, err
}

// RemoveSecondFactor implements UserService.
func (s *Service) RemoveSecondFactor(ctx context.Context, q *berthv1.RemoveSecondFactorRequest) (*berthv1.User, error) {
	if _, err := s.confirm(ctx, q.GetPassword()); err != nil {
		return nil, err
	}
	return s.updateOwn(ctx, func(a *account) error {
		i, last := a.factorIndex(q.GetName()), len(a.GetSecondFactors()) == 1
		switch {
		case i < 0:
			return problem.New(problem.NotFound, "name", "second factor %.80q not found", q.GetName()).WithRemedy("see `berth account status`")
		case last && s.config.Rules.needsSecondFactor(a.User):
			return problem.New(problem.Conflict, "name", "this cluster requires a second factor").WithRemedy("add another one first")
		case last:
			a.secrets.RecoveryHashes = nil
		}
		a.SecondFactors = slices.Delete(a.SecondFactors, i, i+1)
		delete(a.secrets.SecondFactors, q.GetName())
		return nil
	})
}

// ReplaceRecoveryCodes implements UserService.
func (s *Service) ReplaceRecoveryCodes(ctx context.Context, q *berthv1.ReplaceRecoveryCodesRequest) (*berthv1.RecoveryCodes, error) {
	if _, err := s.confirm(ctx, q.GetPassword()); err != nil {
		return nil, err
	}
	resp := &berthv1.RecoveryCodes{}
	_, err := s.updateOwn(ctx, func(a *account) error {
		if len(a.GetSecondFactors()) == 0 {
			return problem.New(problem.Conflict, "", "user %q has no second factor to recover", a.GetName()).WithRemedy("add one first")
		}
		resp.Codes = a.newRecoveryCodes()
		return nil
	})
	return resp, err
}

// challenge lists the ways to complete a login.
func (s *Service) challenge(a *account, origin string) (*berthv1.SecondFactorChallenge, error) {
	session, options, err := a.startPasskeyLogin(origin)
	if options != "" {
		s.challenges.put(a.GetId(), session)
	}
	hasTOTP := slices.ContainsFunc(a.GetSecondFactors(), func(f *berthv1.SecondFactor) bool { return f.GetKind() == berthv1.SecondFactor_totp })
	return &berthv1.SecondFactorChallenge{Totp: hasTOTP, PasskeyOptions: options}, err
}

// checkSecondFactor verifies the second factor of a login, and marks it as used.
func (s *Service) checkSecondFactor(a *account, q *berthv1.PasswordLoginRequest) error {
	wrong := problem.New(problem.Unauthenticated, "", "the code is wrong, or was already used").WithRemedy("wait for the app's next code, or use a recovery code")
	switch code := canonicalCode(q.GetCode()); {
	case len(a.GetSecondFactors()) == 0:
		return nil
	case q.GetPasskey() != "":
		session, ok := s.challenges.take(a.GetId())
		if !ok {
			return problem.New(problem.Unauthenticated, "", "the passkey's challenge has expired, or was already used").WithRemedy("log in again")
		}
		return a.usePasskey(session, q.GetPasskey())
	case len(code) == recoveryCodeLen: // too long to guess, so it needs no limit
		if !a.useRecoveryCode(code) {
			return wrong
		}
		return nil
	}
	refund, err := s.guesses.take(charge{perTOTP, a.GetId()})
	if err != nil {
		return err
	}
	for _, f := range a.GetSecondFactors() {
		if f.GetKind() == berthv1.SecondFactor_totp && useTOTP(a.secrets.GetSecondFactors()[f.GetName()], q.GetCode()) {
			refund()
			return nil
		}
	}
	return wrong
}
