package peering

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

var errReplaced = errors.New("another link has replaced this one")

// link is an authenticated connection to a peer.
type link struct {
	*term
	*wire
	peer   *peer
	ctx    context.Context
	cancel context.CancelCauseFunc
	began  time.Time

	changed, goodbye chan struct{} // capacity 1
	pongs            chan uint64
	calls            calls
	// synced is set once the peer's services are stored. Manager.mu guards it.
	synced bool

	// What the peer has received. Only the sender uses these.
	info     *berthv1.PeerInfo
	services map[string]*berthv1.PeerService
	health   *berthv1.ClusterHealth
}

// serve runs a link until it fails or ctx is cancelled.
func (t *term) serve(ctx context.Context, region string, w *wire) {
	l := &link{term: t, wire: w, began: time.Now(), changed: make(chan struct{}, 1), goodbye: make(chan struct{}, 1), pongs: make(chan uint64, 16)}
	l.calls.outbox, l.calls.serving = make(chan *berthv1.LinkMessage), make(chan struct{}, maxCalls)
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	context.AfterFunc(l.ctx, func() { w.NetConn().Close() })
	t.withPeer(region, func(p *peer) {
		if p.link != nil { // the peer has noticed a fault first, or has a new leader
			p.link.cancel(errReplaced)
		}
		l.peer, p.link = p, l
	})
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		l.guard(l.sendAll)
	}()
	l.guard(l.receiveAll)
	<-sent
	l.calls.served.Wait()
	t.mu.Lock()
	current := l.peer.link == l && t.peers[region] == l.peer
	if current {
		l.peer.link = nil
	}
	t.mu.Unlock()
	var f *failure
	if err := context.Cause(l.ctx); !errors.As(err, &f) {
		f = failed("", "the link has failed: %s", cause(err))
	}
	if current {
		t.fail(ctx, region, f)
	}
}

// guard runs one direction of the link, and stops both when it returns.
func (l *link) guard(run func() error) {
	l.cancel(panics.Catch(l.cfg.Log, panics.Controller, func() { l.cancel(run()) }, "peer", l.peer.region))
}

func (l *link) sendAll() error {
	ticker := time.NewTicker(l.timing.ping)
	defer ticker.Stop()
	err := errors.Join(l.ping(), l.sendChanges())
	for err == nil {
		select {
		case <-l.ctx.Done():
			return nil
		case <-l.changed:
			err = l.sendChanges()
		case <-ticker.C:
			err = l.ping()
		case id := <-l.pongs:
			_, err = l.send(&berthv1.LinkMessage{Body: &berthv1.LinkMessage_Pong{Pong: id}})
		case m := <-l.calls.outbox:
			_, err = l.send(m)
		case <-l.goodbye: // the peer then closes the link
			_, err = l.send(&berthv1.LinkMessage{Body: &berthv1.LinkMessage_End{End: true}})
		}
	}
	return err
}

// ping sends the link's age, from which the answer yields the round trip.
func (l *link) ping() error {
	ping := &berthv1.LinkPing{}
	if health := l.currentHealth(); !proto.Equal(health, l.health) {
		ping.Health, l.health = health, health
	}
	ping.Id = uint64(time.Since(l.began))
	_, err := l.send(&berthv1.LinkMessage{Body: &berthv1.LinkMessage_Ping{Ping: ping}})
	return err
}

// sendChanges sends the difference between the current offer and what the peer has received.
func (l *link) sendChanges() error {
	l.mu.Lock()
	o := l.offer
	l.mu.Unlock()
	r := l.peering(l.peer.region)
	p, ok := peerroutes.PeerOf(r)
	if o == nil || !ok {
		return nil
	}
	info, services := o.to(p)
	if !traffickind.PeeringStatus(r).GetDials() && o.port != "" {
		info.Addresses = l.advertised(p.Spec, o.port)
	}
	if !proto.Equal(info, l.info) {
		if err := l.sendCounted(&berthv1.LinkMessage{Body: &berthv1.LinkMessage_Info{Info: info}}, 0); err != nil {
			return err
		}
		l.info = info
	}
	update := &berthv1.LinkServices{Complete: l.services == nil}
	for _, key := range slices.Sorted(maps.Keys(services)) {
		if !proto.Equal(services[key], l.services[key]) {
			update.Changed = append(update.Changed, services[key])
		}
	}
	for key := range l.services {
		if services[key] == nil {
			update.Removed = append(update.Removed, key)
		}
	}
	l.services = services
	if n := len(update.GetChanged()) + len(update.GetRemoved()); n > 0 || update.GetComplete() {
		return l.sendCounted(&berthv1.LinkMessage{Body: &berthv1.LinkMessage_Services{Services: update}}, n)
	}
	return nil
}

func (l *link) sendCounted(m *berthv1.LinkMessage, services int) error {
	l.metrics.sentServices.WithLabelValues(l.peer.region).Add(float64(services))
	l.metrics.sentBytes.WithLabelValues(l.peer.region).Add(float64(proto.Size(m)))
	_, err := l.send(m)
	return err
}

func (l *link) receiveAll() error {
	for {
		m, err := l.receive(maxMessage)
		if err != nil {
			return err
		}
		switch body := m.GetBody().(type) {
		case *berthv1.LinkMessage_Info:
			err = l.receiveInfo(body.Info)
		case *berthv1.LinkMessage_Services:
			err = l.receiveServices(body.Services)
		case *berthv1.LinkMessage_Ping:
			select {
			case l.pongs <- body.Ping.GetId():
			default: // the sender is blocked, and a later ping measures that
			}
		case *berthv1.LinkMessage_Call:
			l.receiveCall(body.Call)
		case *berthv1.LinkMessage_Answer:
			l.receiveAnswer(body.Answer)
		case *berthv1.LinkMessage_End:
			return &failure{state: stateEnded}
		}
		if err != nil && l.peering(l.peer.region).GetDeleteTime() == nil { // a deletion needs the link for its notice
			return err
		}
		l.measure(m)
	}
}

// measure records what a message shows about the peer.
func (l *link) measure(m *berthv1.LinkMessage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.peer.contact = time.Now()
	if health := m.GetPing().GetHealth(); health != nil {
		health.Version = printable(health.GetVersion())
		l.peer.health = health
	}
	if sent, age := time.Duration(m.GetPong()), time.Since(l.began); 0 < sent && sent <= age {
		l.peer.roundTrip = age - sent
	}
}
