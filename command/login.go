package command

import (
	"cmp"
	"context"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxCredential bounds a token that is read from a file, in bytes.
const maxCredential = 64 << 10

type loginFlags struct {
	tokenFile, idTokenFile string
	callbackPort           uint16
}

func (a *app) loginCommand() *cobra.Command {
	var f loginFlags
	cmd := a.leaf("login", "Log in with OIDC or a token, and save the login",
		"Without a token, prints the login URL of the cluster's OIDC provider, which you open in a browser. The address, CA certificate, namespace and token are saved in "+
			"BERTH_LOGIN_FILE (default ~/.config/berth/login.json). Flags and environment variables override them.",
		func(ctx context.Context, _ []string) error {
			secret, err := a.obtainToken(ctx, f)
			if err != nil {
				return err
			}
			a.close()
			a.client, a.flags.token = nil, secret
			caller, err := a.caller(ctx)
			if err != nil {
				return err
			}
			if caller.GetToken() == nil {
				return problem.New(problem.Unsupported, "", "access control is off on this server, so no login is needed")
			}
			l, err := a.newLogin(caller.GetPermissions())
			if err == nil {
				err = a.saveLogin(l)
			}
			if err == nil {
				a.printf("Logged in to %s as %s, namespace %s. The login %s.\n",
					l.Address, caller.GetToken().GetName(), cmp.Or(l.Namespace, "default"), tokenStatus(caller.GetToken()))
			}
			return err
		})
	cmd.Flags().StringVar(&f.tokenFile, "token-file", "", "read an API token from `file`; use - for standard input")
	cmd.Flags().StringVar(&f.idTokenFile, "id-token-file", "", "exchange the OIDC ID token in `file` for an API token; use - for standard input")
	cmd.Flags().Uint16Var(&f.callbackPort, "callback-port", defaultCallbackPort, "loopback `port` that the provider redirects the browser to; 0 picks a free port")
	cmd.MarkFlagsMutuallyExclusive("token-file", "id-token-file")
	return cmd
}

// obtainToken returns the secret to log in with.
func (a *app) obtainToken(ctx context.Context, f loginFlags) (string, error) {
	if f.tokenFile != "" {
		return a.readCredential(f.tokenFile)
	}
	if secret := cmp.Or(a.flags.token, a.Getenv(environment["token"])); secret != "" && f.idTokenFile == "" {
		return secret, nil
	}
	c, err := a.api()
	if err != nil {
		return "", err
	}
	q := &berthv1.LoginRequest{}
	if f.idTokenFile != "" {
		q.IdToken, err = a.readCredential(f.idTokenFile)
	} else {
		q, err = a.authorizeInBrowser(ctx, c.Auth, f.callbackPort)
	}
	if err != nil {
		return "", err
	}
	issued, err := c.Auth.Login(ctx, q)
	return issued.GetSecret(), err
}

func (a *app) readCredential(path string) (string, error) {
	in := a.In
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return "", err
		}
		defer file.Close()
		in = file
	} else if a.term.In {
		a.note("Paste the token, then press Enter and Ctrl-D.")
	}
	data, err := io.ReadAll(io.LimitReader(in, maxCredential))
	token := strings.TrimSpace(string(data))
	if err == nil && token == "" {
		err = problem.New(problem.Invalid, path, "the token file is empty")
	}
	return token, err
}

// newLogin returns the current connection settings as a login. If the token has access to only one
// namespace, that namespace becomes the default.
func (a *app) newLogin(permissions *berthv1.Policy) (login, error) {
	cfg, err := a.flags.config(a.Getenv)
	if err != nil {
		return login{}, err
	}
	l, err := a.flags.savedLogin(a.Getenv)
	l.Address, l.Token = cmp.Or(cfg.Address, client.DefaultAddress), cfg.Token
	l.Namespace = cmp.Or(a.flags.namespace, a.Getenv(environment["namespace"]))
	if rules := permissions.GetNamespaces(); len(rules) == 1 && !strings.HasSuffix(rules[0].GetName(), "*") {
		l.Namespace = cmp.Or(l.Namespace, rules[0].GetName())
	}
	if cfg.TLS != nil {
		l.ServerName = cfg.TLS.ServerName
	}
	if file := cmp.Or(a.flags.caCert, a.Getenv(environment["ca-cert"])); file != "" {
		pem, err := os.ReadFile(file)
		l.CACert = string(pem)
		return l, err
	}
	return l, err
}

func (a *app) logoutCommand() *cobra.Command {
	var keep bool
	cmd := a.leaf("logout", "Log out, revoking and deleting the saved token", "The address and CA certificate stay saved for the next login.",
		func(ctx context.Context, _ []string) error {
			saved, err := loadLogin(a.Getenv)
			if err != nil {
				return err
			}
			if saved.Token == "" {
				a.printf("Not logged in.\n")
				return nil
			}
			if !keep {
				if err := a.revokeLogin(ctx, saved); err != nil {
					return problem.From(err).WithRemedy("retry, or use -no-revoke to delete only the saved token")
				}
			}
			saved.Token = ""
			if err = a.saveLogin(saved); err == nil {
				a.printf("Logged out of %s.\n", saved.Address)
			}
			return err
		})
	cmd.Flags().BoolVar(&keep, "no-revoke", false, "delete the saved token without revoking it")
	return cmd
}

func (a *app) revokeLogin(ctx context.Context, saved login) error {
	a.flags.address, a.flags.token = saved.Address, saved.Token
	c, err := a.api()
	if err == nil {
		_, err = c.Auth.Logout(ctx, &berthv1.LogoutRequest{})
	}
	if problem.Is(err, problem.Unauthenticated) {
		return nil // already expired or revoked
	}
	return err
}

func (a *app) caller(ctx context.Context) (*berthv1.Caller, error) {
	c, err := a.api()
	if err != nil {
		return nil, err
	}
	return c.Auth.GetCaller(ctx, &berthv1.GetCallerRequest{})
}

func (a *app) whoamiCommand() *cobra.Command {
	var o output
	cmd := a.leaf("whoami", "Show your identity and permissions", "", func(ctx context.Context, _ []string) error {
		caller, err := a.caller(ctx)
		if err != nil {
			return err
		}
		return a.show(&o, caller, func() error {
			if t := caller.GetToken(); t != nil {
				a.printf("%s (token %s, %s)\nPolicies: %s\n", t.GetName(), t.GetId(), tokenStatus(t), strings.Join(t.GetPolicies(), ", "))
			} else {
				a.printf("%s (auth mode %s)\n", strings.TrimSpace(caller.GetKind()+" "+caller.GetId()), caller.GetMode())
			}
			a.printCapabilities(caller.GetPermissions())
			return nil
		})
	})
	o.register(cmd)
	return cmd
}
