package access

import (
	"context"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// logInAs asks for a user's password, and returns the secret of a login.
func (a *app) logInAs(ctx context.Context, c *client.Client, name string) (string, error) {
	saved, err := a.Flags.SavedLogin(a.Getenv)
	if err != nil {
		return "", err
	}
	password, err := a.ask("Password", true)
	if err != nil {
		return "", err
	}
	return a.passwordLogin(ctx, c, &berthv1.PasswordLoginRequest{Username: name, Password: password, DeviceKey: saved.DeviceKey})
}

// acceptInvitation sets the invited user's password, and returns the secret of a login.
func (a *app) acceptInvitation(ctx context.Context, c *client.Client, invitation string) (string, error) {
	invited, err := c.Users.CheckInvitation(ctx, &berthv1.CheckInvitationRequest{Invitation: invitation})
	if err != nil {
		return "", err
	}
	if a.Term.In {
		a.Note("Choose a password for user %s, with at least 12 characters.", invited.GetUsername())
	}
	password, err := a.askNewPassword()
	if err != nil {
		return "", err
	}
	accepted, err := c.Users.AcceptInvitation(ctx, &berthv1.AcceptInvitationRequest{Invitation: invitation, Password: password})
	if err != nil {
		return "", err
	}
	a.Note("Set the password. Next time, run: berth login -user %s", accepted.GetUsername())
	return a.passwordLogin(ctx, c, &berthv1.PasswordLoginRequest{Username: accepted.GetUsername(), Password: password, DeviceKey: accepted.GetDeviceKey()})
}

// passwordLogin asks for a second factor if the user has one.
func (a *app) passwordLogin(ctx context.Context, c *client.Client, q *berthv1.PasswordLoginRequest) (string, error) {
	resp, err := c.Users.PasswordLogin(ctx, q)
	if challenge := resp.GetChallenge(); challenge != nil {
		what := "Code from your authenticator app, or a recovery code"
		if !challenge.GetTotp() {
			what = "Recovery code"
			a.Note("Passkeys work only in the console. Add an authenticator app there, or create a token.")
		}
		if q.Code, err = a.ask(what, false); err == nil {
			resp, err = c.Users.PasswordLogin(ctx, q)
		}
	}
	if err == nil && resp.GetIssued() == nil {
		err = problem.New(problem.Unauthenticated, "", "user %q needs a second factor, and the code is empty", q.GetUsername())
	}
	a.deviceKey = resp.GetDeviceKey()
	return resp.GetIssued().GetSecret(), err
}
