package trust

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/internal/security/pki/transit"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// wrapInterval is how often a server verifies that the key service can unwrap its key file.
	wrapInterval = time.Minute
	// wrapRetry is the interval after a failure.
	wrapRetry = 10 * time.Second
	// syncTimeout covers the three requests of pki.ServerKeys.SyncWrapping.
	syncTimeout = 20 * time.Second
	// noAnswer starts the error in the status of an unreachable server.
	noAnswer = "no answer: "
)

// RunWrapping keeps the key file wrapped as the cluster specifies, until ctx is cancelled. It is
// separate from Run, because a slow key service must not delay a revocation.
func (t *Transport) RunWrapping(ctx context.Context) {
	var synced *berthv1.KeyService
	var due time.Time
	follow(ctx, "key-wrapping", t.Store, t.Log, func(ctx context.Context) (time.Duration, error) {
		_ = t.Keys.Adopt(t.Store.Authority()) // Run logs and retries a failed save
		service, before := t.Keys.KeyService(), t.Keys.WrappingStatus()
		if service == nil && !before.GetWrapped() && before.GetError() == "" {
			return 0, nil
		}
		if wait := time.Until(due); wait > 0 && proto.Equal(service, synced) {
			return wait, nil
		}
		wait := wrapInterval
		if err := t.Keys.SyncWrapping(ctx); err != nil && ctx.Err() == nil {
			wait = wrapRetry
			if err.Error() != before.GetError() {
				t.Log.Warn("the key service check failed; this server keeps running, but may be unable to restart", "wrapped", before.GetWrapped(), "error", err)
			}
		} else if after := t.Keys.WrappingStatus(); after.GetKeyVersion() != before.GetKeyVersion() {
			t.Log.Info("rewrote the key file", "wrapped", after.GetWrapped(), "key_version", after.GetKeyVersion())
		}
		synced, due = service, time.Now().Add(wait)
		return wait, nil
	})
}

// SyncKeyFile implements the method of berthv1.KeyringPeerServiceServer. keys may be nil.
func SyncKeyFile(ctx context.Context, keys *pki.ServerKeys, q *berthv1.SyncKeyFileRequest) (*berthv1.KeyFileStatus, error) {
	switch {
	case keys == nil:
		return nil, problem.New(problem.Conflict, "", "this server has no key file")
	case q.GetTest() != nil:
		if err := pki.TestKeyService(ctx, q.GetTest()); err != nil {
			return &berthv1.KeyFileStatus{Error: err.Error()}, nil
		}
		return &berthv1.KeyFileStatus{}, nil
	case q.GetApply() != nil:
		// The status reports both errors, because SyncWrapping also saves the file.
		_ = keys.Adopt(q.GetApply())
		_ = keys.SyncWrapping(ctx)
	}
	return keys.WrappingStatus(), nil
}

// KeyFiles returns the key service and the state of every server's key file. Without a service, it
// returns no files once every server has confirmed that its file is not wrapped.
func (s *Service) KeyFiles(ctx context.Context) (*berthv1.KeyService, []*berthv1.KeyFileStatus) {
	if s.Keys == nil {
		return nil, nil
	}
	service, files := s.Keys.KeyService(), s.syncKeyFiles(ctx, peerTimeout, &berthv1.SyncKeyFileRequest{})
	if service == nil && !slices.ContainsFunc(files, func(f *berthv1.KeyFileStatus) bool { return f.GetWrapped() || f.GetError() != "" }) {
		return nil, nil
	}
	return service, files
}

// SetKeyService changes the key service, after every server has tested it. It returns like KeyFiles.
func (s *Service) SetKeyService(ctx context.Context, q *berthv1.SetKeyServiceRequest) (*berthv1.KeyService, []*berthv1.KeyFileStatus, error) {
	service := proto.CloneOf(q.GetService())
	if (service == nil) != q.GetUnwrap() {
		return nil, nil, problem.New(problem.Invalid, "service", "specify either a key service or unwrap")
	}
	if _, err := s.currentCA(ctx); err != nil {
		return nil, nil, err
	}
	if service != nil {
		service.Mount = cmp.Or(strings.Trim(service.GetMount(), "/"), transit.DefaultMount)
		if err := s.testKeyService(ctx, service); err != nil {
			return nil, nil, err
		}
	}
	ca, err := s.changeAuthority(ctx, func(ca *pki.CA) (*berthv1.TrustChanged, error) {
		if proto.Equal(ca.State().GetKeyService(), service) {
			return nil, nil
		}
		return &berthv1.TrustChanged{Authority: ca.ChangePolicy(func(a *berthv1.Authority) { a.KeyService = service })}, nil
	})
	if err != nil {
		return nil, nil, err
	}
	s.Log.Info("set the key service", "url", service.GetUrl(), "key", service.GetKey())
	return service, s.syncKeyFiles(ctx, syncTimeout, &berthv1.SyncKeyFileRequest{Action: &berthv1.SyncKeyFileRequest_Apply{Apply: ca.State()}}), nil
}

func (s *Service) testKeyService(ctx context.Context, service *berthv1.KeyService) error {
	if err := transit.Validate(service); err != nil {
		return err
	}
	var failed []*problem.Error
	for _, f := range s.syncKeyFiles(ctx, syncTimeout, &berthv1.SyncKeyFileRequest{Action: &berthv1.SyncKeyFileRequest_Test{Test: service}}) {
		if f.GetError() == "" {
			continue
		}
		remedy := "correct this, and run the command again"
		if strings.HasPrefix(f.GetError(), noAnswer) {
			remedy = "start the server, or remove a lost one with `berth server forget`"
		}
		failed = append(failed, problem.New(problem.Conflict, "", "server %s: %s", f.GetServerName(), f.GetError()).WithRemedy("nothing was changed; %s", remedy))
	}
	return problem.Join(problem.Conflict, "several servers cannot use the key service", failed)
}

// syncKeyFiles sends a request concurrently to every server that has not left, and returns the results by name.
func (s *Service) syncKeyFiles(ctx context.Context, timeout time.Duration, q *berthv1.SyncKeyFileRequest) []*berthv1.KeyFileStatus {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	members := slices.DeleteFunc(s.Cluster.Members(), func(m *berthv1.Member) bool { return m.GetState() == "left" })
	files := make([]*berthv1.KeyFileStatus, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			peer, err := s.Cluster.KeyringPeer(m.GetId())
			if err == nil {
				files[i], err = peer.SyncKeyFile(ctx, q)
			}
			if err != nil {
				files[i] = &berthv1.KeyFileStatus{Error: noAnswer + problem.From(err).Reason}
			}
			files[i].ServerId, files[i].ServerName = m.GetId(), m.GetName()
		})
	}
	wg.Wait()
	slices.SortFunc(files, func(a, b *berthv1.KeyFileStatus) int { return cmp.Compare(a.GetServerName(), b.GetServerName()) })
	return files
}
