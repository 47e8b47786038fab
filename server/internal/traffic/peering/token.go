package peering

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	tokenPrefix        = "berthpeer_"
	maxToken           = 8 << 10
	checksumSize       = 4
	defaultTTL, maxTTL = time.Hour, 7 * 24 * time.Hour
	// joinTimeout is how long Join waits for the outcome.
	joinTimeout = 20 * time.Second
)

func encodeToken(t *berthv1.PeeringToken) (string, error) {
	data, err := proto.Marshal(t)
	sum := sha256.Sum256(data)
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(append(data, sum[:checksumSize]...)), err
}

// decodeToken parses a token. The error never contains it.
func decodeToken(text string) (*berthv1.PeeringToken, error) {
	malformed := problem.New(problem.Invalid, "token", "malformed peering token").WithRemedy("copy the whole token that berth peer token printed; it starts with %s", tokenPrefix)
	text, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	if !ok || len(text) > maxToken {
		return nil, malformed
	}
	data, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(data) < checksumSize {
		return nil, malformed
	}
	t, body := &berthv1.PeeringToken{}, data[:len(data)-checksumSize]
	if sum := sha256.Sum256(body); !bytes.HasSuffix(data, sum[:checksumSize]) || proto.Unmarshal(body, t) != nil || len(t.GetKey()) != ed25519.PublicKeySize ||
		cmp.Or(resource.CheckRegion(t.GetIssuer()), resource.CheckRegion(t.GetRegion()), checkAddresses(t.GetAddresses()), t.GetExpireTime().CheckValid()) != nil {
		return nil, malformed
	}
	return t, nil
}

// begin returns the current term, and holds the lock for tokens until done is called.
func (m *Manager) begin(ctx context.Context, region string) (t *term, done func(), err error) {
	if err := cmp.Or(resource.CheckRegion(region), resource.CheckRegion(m.cfg.Region)); err != nil {
		return nil, nil, err
	}
	m.mu.Lock()
	t = m.term
	m.mu.Unlock()
	switch {
	case t == nil:
		return nil, nil, errNoTerm()
	case region == m.cfg.Region:
		return nil, nil, problem.New(problem.Invalid, "region", "%q is the region of this cluster", region).
			WithRemedy("peers need different regions: set region in the configuration of one cluster's servers and agents")
	}
	if err := m.tokens.Acquire(ctx, 1); err != nil {
		return nil, nil, err
	}
	return t, func() { m.tokens.Release(1) }, nil
}

func errNoTerm() error {
	return problem.New(problem.Unavailable, "", "the leader is still starting").WithRemedy("retry")
}

// reset creates or changes a peering that is not established, and replaces its credentials and status.
func (t *term) reset(ctx context.Context, region string, change *berthv1.Peering, secret []byte, status *berthv1.PeeringStatus) (c credentials, err error) {
	r := t.peering(region)
	refuse := func(s *berthv1.PeeringStatus) error {
		if !established(s) {
			return nil
		}
		return problem.New(problem.Conflict, "region", "this cluster already has a peering with %s", region).WithRemedy("to replace it, run berth peer delete %s first", region)
	}
	spec := proto.CloneOf(cmp.Or(traffickind.Peering.Spec(r), &berthv1.Peering{}))
	replace := func(field *[]string, with []string) {
		if len(with) > 0 {
			*field = with
		}
	}
	replace(&spec.Namespaces, change.GetNamespaces())
	replace(&spec.Advertise, change.GetAdvertise())
	replace(&spec.Addresses, change.GetAddresses())
	if err := cmp.Or(refuse(traffickind.PeeringStatus(r)), traffickind.Peering.Validate(spec)); err != nil {
		return c, err
	}
	if err := t.cfg.Trust.Ensure(ctx); err != nil {
		return c, err
	}
	set := &berthv1.ResourceSpecSet{Spec: resource.Encode(spec), Finalizers: traffickind.Peering.Controllers}
	if err := t.change(ctx, &berthv1.ResourceChanged{Ref: traffickind.Peering.Ref("", region), Change: &berthv1.ResourceChanged_Set{Set: set}}); err != nil {
		return c, err
	}
	defer t.requeue(region)
	err = t.update(ctx, region, func(r *record) (err error) {
		if err := refuse(r.PeeringStatus); err != nil {
			return err
		}
		t.disconnect(region)
		r.PeeringStatus = status
		c, err = t.createKey(ctx, region, secret)
		return err
	})
	return c, err
}

// CreateToken implements PeeringService.CreatePeeringToken.
func (m *Manager) CreateToken(ctx context.Context, q *berthv1.CreatePeeringTokenRequest) (*berthv1.CreatePeeringTokenResponse, error) {
	ttl := defaultTTL
	if q.GetTtl() != nil {
		ttl = q.GetTtl().AsDuration()
	}
	if ttl <= 0 || ttl > maxTTL {
		return nil, problem.New(problem.Invalid, "ttl", "invalid lifetime %s", ttl).WithRemedy("use a positive duration of at most %s", maxTTL)
	}
	t, done, err := m.begin(ctx, q.GetRegion())
	if err != nil {
		return nil, err
	}
	defer done()
	token := &berthv1.PeeringToken{Issuer: m.cfg.Region, Region: q.GetRegion(), Secret: make([]byte, 32), ExpireTime: timestamppb.New(time.Now().Add(ttl))}
	_, _ = rand.Read(token.Secret) // it never fails
	hash := sha256.Sum256(token.GetSecret())
	c, err := t.reset(ctx, q.GetRegion(), &berthv1.Peering{Namespaces: q.GetNamespaces(), Advertise: q.GetAdvertise()}, nil,
		&berthv1.PeeringStatus{TokenHash: hash[:], TokenExpireTime: token.GetExpireTime()})
	if err != nil {
		return nil, err
	}
	port, err := t.listen()
	if err != nil {
		return nil, err
	}
	token.Key, token.Addresses = c.public(), t.advertised(traffickind.Peering.Spec(t.peering(q.GetRegion())), port)
	secret, err := encodeToken(token)
	return &berthv1.CreatePeeringTokenResponse{Secret: secret, ExpireTime: token.GetExpireTime(), Addresses: token.GetAddresses()}, err
}

// Join implements PeeringService.JoinPeering.
func (m *Manager) Join(ctx context.Context, q *berthv1.JoinPeeringRequest) (*berthv1.Peer, error) {
	token, err := decodeToken(q.GetSecret())
	if err != nil {
		return nil, err
	}
	region := token.GetIssuer()
	switch expiry := token.GetExpireTime().AsTime(); {
	case token.GetRegion() != m.cfg.Region:
		return nil, problem.New(problem.Invalid, "token", "the token is for region %q, but this cluster is in region %q", token.GetRegion(), m.cfg.Region).
			WithRemedy("use it in that cluster, or run berth peer token %s in region %s", m.cfg.Region, region)
	case slices.Equal(traffickind.PeeringStatus(m.peering(region)).GetPeerKey(), token.GetKey()) && established(traffickind.PeeringStatus(m.peering(region))):
		return nil, problem.New(problem.Conflict, "token", "this cluster has already used the token").WithRemedy("show the peering with berth peer list")
	case time.Now().After(expiry):
		return nil, problem.New(problem.Denied, "token", "the token expired at %s", expiry.Format(time.RFC3339)).
			WithRemedy("run berth peer token %s in region %s", m.cfg.Region, region)
	}
	t, done, err := m.begin(ctx, region)
	if err != nil {
		return nil, err
	}
	_, err = t.reset(ctx, region, &berthv1.Peering{Namespaces: q.GetNamespaces(), Addresses: q.GetAddresses()}, token.GetSecret(),
		&berthv1.PeeringStatus{Dials: true, PeerKey: token.GetKey(), TokenExpireTime: token.GetExpireTime(), TokenAddresses: token.GetAddresses()})
	if done(); err != nil {
		return nil, err
	}
	return t.awaitJoin(ctx, region)
}

// awaitJoin returns a peer after the first attempt to connect to it.
func (t *term) awaitJoin(ctx context.Context, region string) (*berthv1.Peer, error) {
	wait, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for {
		watch := t.cfg.Store.Watch(state.ResourceTopic(traffickind.Peering.Ref("", region)))
		r := t.peering(region)
		p := t.describe(t.cfg.Store.View(), r)
		if p.GetState() == stateJoining && p.GetReason() == reasonConnecting && wait.Err() == nil {
			select {
			case <-watch.C:
			case <-wait.Done():
			}
			watch.Close()
			continue
		}
		if watch.Close(); p.GetState() == stateRefused {
			return nil, problem.New(problem.Denied, "token", "%s", p.GetReason())
		}
		return p, ctx.Err()
	}
}
