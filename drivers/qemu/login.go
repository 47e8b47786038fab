package qemu

import (
	"context"
	"errors"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/qga"
	"github.com/berthd/berth/problem"
)

// SetLogin implements drivers.GuestAccess. It sets the keys before the password. Both steps are idempotent.
func (d *Driver) SetLogin(ctx context.Context, id string, login *drivers.Login) error {
	t, _, err := d.runningGuest(ctx, id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, agentCallTimeout)
	defer cancel()
	return t.withAgent(ctx, func(ctx context.Context, a *qga.Agent) error {
		if frozen, err := a.Frozen(ctx); err == nil && frozen {
			return problem.New(problem.Conflict, "", "the guest's file systems are frozen").WithRemedy("wait for the snapshot or backup that froze them, or thaw them")
		}
		step := "the password"
		if len(login.SSHKeys) > 0 || login.ReplaceKeys {
			args := map[string]any{"username": login.User, "keys": append([]string{}, login.SSHKeys...), "reset": login.ReplaceKeys}
			if err := a.Run(ctx, "guest-ssh-add-authorized-keys", args, nil); err != nil {
				return loginError(err, "the SSH keys", login)
			}
			step = "the password (the SSH keys were set)"
		}
		if login.Password == "" {
			return nil
		}
		args := map[string]any{"username": login.User, "password": []byte(login.Password), "crypted": false} // bytes are sent as base64
		return loginError(a.Run(ctx, "guest-set-user-password", args, nil), step, login)
	})
}

// loginError converts the guest agent's error for a step of SetLogin.
func loginError(err error, step string, login *drivers.Login) error {
	var rejected *qga.Error
	switch {
	case !errors.As(err, &rejected):
		return err
	case rejected.Class == qga.CommandNotFound:
		return problem.New(problem.Unsupported, "", "the guest agent cannot set %s: it lacks or blocks %s", step, rejected.Command).
			WithRemedy(allowCommandRemedy, rejected.Command)
	}
	reason := rejected.Reason
	if login.Password != "" {
		reason = strings.ReplaceAll(reason, login.Password, "***")
	}
	return problem.New(problem.Invalid, "user", "the guest agent cannot set %s: %.300s", step, reason).
		WithRemedy("check that user %q exists in the guest", login.User)
}
