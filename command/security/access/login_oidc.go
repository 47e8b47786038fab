package access

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"golang.org/x/oauth2"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	defaultCallbackPort = 7469
	browserTimeout      = 5 * time.Minute
)

// authorizeInBrowser runs the authorization code flow with PKCE and a loopback redirect (RFC 8252).
func (a *app) authorizeInBrowser(ctx context.Context, auth berthv1.AuthServiceClient, port uint16) (*berthv1.LoginRequest, error) {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return nil, problem.New(problem.Conflict, "-callback-port", "cannot listen for the OIDC callback: %w", err).WithRemedy("choose another port")
	}
	defer listener.Close()
	state := rand.Text()
	q := &berthv1.LoginRequest{RedirectUri: "http://" + listener.Addr().String() + "/callback", Nonce: rand.Text(), CodeVerifier: oauth2.GenerateVerifier()}
	started, err := auth.StartLogin(ctx, &berthv1.StartLoginRequest{
		RedirectUri: q.GetRedirectUri(), State: state, Nonce: q.GetNonce(), CodeChallenge: oauth2.S256ChallengeFromVerifier(q.GetCodeVerifier()),
	})
	if err != nil {
		return nil, err
	}
	a.Note("Open this URL in a browser on this host:\n%s", ui.OneLine(started.GetUrl()))
	reply, err := awaitCallback(ctx, listener, state)
	if err != nil {
		return nil, err
	}
	if q.Code = reply.Get("code"); q.GetCode() == "" {
		return nil, problem.New(problem.Denied, "", "the OIDC provider refused the login: %s", cmp.Or(reply.Get("error_description"), reply.Get("error")))
	}
	return q, nil
}

// awaitCallback returns the query of the first request that has the expected state.
func awaitCallback(ctx context.Context, listener net.Listener, state string) (url.Values, error) {
	replies := make(chan url.Values, 1)
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("state") != state {
			http.Error(w, "This request does not belong to the current login.", http.StatusBadRequest)
			return
		}
		fmt.Fprintln(w, "You can close this page and return to the terminal.")
		select {
		case replies <- r.URL.Query():
		default:
		}
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	defer func() {
		shutdownCtx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = server.Shutdown(shutdownCtx)
		serving.Wait()
	}()
	select {
	case reply := <-replies:
		return reply, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-time.After(browserTimeout):
		return nil, problem.New(problem.Timeout, "", "the login was not completed within %s", browserTimeout)
	}
}
