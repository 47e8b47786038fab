package trust

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// The authentication modes of a secured cluster.
const (
	modeEnforce    = "enforce"
	modePermissive = "permissive"
)

// enforcementPoll is how often the leader compares the servers' modes with the cluster's.
const enforcementPoll = time.Second

// authMode returns the mode in effect on this server.
func (s *Service) authMode() string {
	if s.Permissive && !s.Keys.EnforcesAuth() {
		return modePermissive
	}
	return modeEnforce
}

// enforcingServers returns the names of the live servers whose own auth.mode is "enforce".
func (s *Service) enforcingServers() (names []string) {
	for _, m := range s.Cluster.Members() {
		if m.GetState() == "alive" && m.GetConfiguredAuthMode() == modeEnforce {
			names = append(names, m.GetName())
		}
	}
	return names
}

// spreadEnforcement makes the cluster enforce authentication if any server does.
func (s *Service) spreadEnforcement(ctx context.Context) (time.Duration, error) {
	if !s.Keys.EnforcesAuth() && len(s.enforcingServers()) > 0 {
		if err := s.enforce(ctx, true); err != nil {
			return 0, fmt.Errorf("cannot record the cluster's authentication mode: %w", err)
		}
	}
	return enforcementPoll, nil
}

func (s *Service) enforce(ctx context.Context, on bool) error {
	if on && !s.Keys.EnforcesAuth() {
		if err := s.addDefaultLimits(ctx); err != nil {
			return err
		}
	}
	_, err := s.changeAuthority(ctx, func(ca *pki.CA) (*berthv1.TrustChanged, error) {
		if ca.State().GetEnforceAuth() == on {
			return nil, nil
		}
		s.Log.Info("changing the cluster's authentication mode", "enforce", on)
		return &berthv1.TrustChanged{Authority: ca.ChangePolicy(func(a *berthv1.Authority) { a.EnforceAuth = on })}, nil
	})
	return err
}

// addDefaultLimits stores a new cluster's limits in a cluster that is secured later, unless it has its own.
func (s *Service) addDefaultLimits(ctx context.Context) error {
	if s.Cluster == nil || projectpolicy.HasClusterLimits(s.Store.View()) {
		return nil
	}
	change := projectpolicy.InitialClusterLimits()
	change.Check = true
	return controllers.Commit(ctx, s.Cluster.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: change} })
}

// SetAuthMode implements berthv1.ClusterServiceServer.
func (s *Service) SetAuthMode(ctx context.Context, req *berthv1.SetAuthModeRequest) (*berthv1.SetAuthModeResponse, error) {
	mode := req.GetMode()
	if mode != modeEnforce && mode != modePermissive {
		return nil, problem.New(problem.Invalid, "mode", "invalid authentication mode %q", mode).WithRemedy("use enforce or permissive")
	}
	if _, err := s.currentCA(ctx); err != nil {
		return nil, err
	}
	if names := s.enforcingServers(); mode == modePermissive && len(names) > 0 {
		return nil, problem.New(problem.Conflict, "mode", `auth.mode is "enforce" in the configuration of %s`, strings.Join(names, ", ")).
			WithRemedy(`set it to "permissive" and restart these servers first`)
	}
	return &berthv1.SetAuthModeResponse{}, s.enforce(ctx, mode == modeEnforce)
}
