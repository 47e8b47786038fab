package sites

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/strongswan/govici/vici"
	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/engine/strongswan"
	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	minKeyLength, maxKeyLength = 8, 1024
	// initiateInterval is the time between two attempts after the remote gateway has refused one.
	initiateInterval = 5 * time.Second
	// maxAssociations limits the IKE associations that a check reads. A tunnel has one, or two while it rekeys.
	maxAssociations = 128
	// outsideDevice is the appliance's port on the external network.
	outsideDevice = "eth1"
)

// tunnel runs strongSwan. The key reaches the daemon through its socket, and is never written to a file.
type tunnel struct {
	// datapath is "kernel" or "userspace", once it has been probed.
	datapath string
	// failure is the last known cause. It stays until the tunnel is up, so that the status does not
	// change with every retry.
	failure error
	// initiated and paired are the times of the last attempts for the tunnel, and for its missing pairs.
	initiated, paired time.Time
}

func (t *tunnel) check(ctx context.Context, a *appliance, r *berthv1.Resource, s *state) error {
	dnsErr := errors.Join(a.holdResolvers(), a.serveDNS(r)) // the tunnel runs without them
	return cmp.Or(t.connect(ctx, a, r, s), dnsErr)
}

func (t *tunnel) connect(ctx context.Context, a *appliance, r *berthv1.Resource, s *state) error {
	a.reassemble()
	spec, status := networkkind.VPN.Spec(r), resource.Details(r, &berthv1.VPNStatus{})
	if err := t.route(a, spec); err != nil {
		return err
	}
	s.report.Datapath = t.datapath
	s.received, s.sent = a.traffic(outsideDevice)
	key, err := a.secret(ctx, r.GetNamespace(), spec.GetKey(), "key")
	if err == nil && (len(key) < minKeyLength || len(key) > maxKeyLength) {
		err = fmt.Errorf("it must have %d to %d bytes", minKeyLength, maxKeyLength)
	}
	pairs := pairsOf(status.GetLocalSubnets(), spec.GetRemoteSubnets())
	conn := connection(spec, status, pairs)
	if pid, _ := a.running(); err != nil && (pid == 0 || !errors.Is(err, errNoServer)) {
		return errors.Join(fmt.Errorf("cannot use the key: %w", err), a.stop())
	} else if err == nil {
		if err := t.start(ctx, a, fmt.Sprint(conn, key)); err != nil {
			return err
		}
	}
	var associations []ikeSA
	if err := a.query(ctx, strongswan.Daemon, func() (err error) { associations, err = t.sync(ctx, a, conn, key, pairs); return err }); err != nil {
		return err
	}
	t.failure = cmp.Or(diagnose(a.newLogLines()), t.failure)
	if err := summarize(associations, pairs, s.report); s.report.GetUp() {
		t.failure = nil
		return err
	}
	return cmp.Or(t.failure, errors.New("connecting to the remote gateway"))
}

// start runs the daemon. Any change of the connection or the key restarts it, so no association outlives
// the settings that permitted it.
func (t *tunnel) start(ctx context.Context, a *appliance, settings string) error {
	in, err := strongswan.Find(ovn.Path(strongswan.Daemon), t.datapath != "kernel")
	if err != nil {
		return err
	}
	d, config := charonDaemon(a, in)
	if err := os.WriteFile(a.file("strongswan.conf"), []byte(config), 0o600); err != nil {
		return err
	}
	if pid, _ := a.running(); pid == 0 && t.datapath == "kernel" { // a daemon that was killed leaves its associations
		if err := a.ns.Do(func() error { return errors.Join(netlink.XfrmPolicyFlush(), netlink.XfrmStateFlush(0)) }); err != nil {
			return err
		}
	}
	d.revision = config + settings
	started, err := a.ensure(ctx, d)
	if started {
		t.failure, t.initiated = nil, time.Time{}
	}
	return err
}

// ikeSA and childSA are the security associations in the response to list-sas.
type ikeSA struct {
	State     string             `vici:"state"`
	Cipher    string             `vici:"encr-alg"`
	KeySize   string             `vici:"encr-keysize"`
	Integrity string             `vici:"integ-alg"`
	PRF       string             `vici:"prf-alg"`
	Group     string             `vici:"dh-group"`
	Children  map[string]childSA `vici:"child-sas"`
	Active    []string           `vici:"tasks-active"`
	Queued    []string           `vici:"tasks-queued"`
}

type childSA struct {
	Name      string   `vici:"name"`
	State     string   `vici:"state"`
	Cipher    string   `vici:"encr-alg"`
	KeySize   string   `vici:"encr-keysize"`
	Integrity string   `vici:"integ-alg"`
	Local     []string `vici:"local-ts"`
	Remote    []string `vici:"remote-ts"`
}

// sync loads the connection into a new daemon, initiates it if the daemon has given up, and returns the
// security associations. key is empty if it is unknown.
func (t *tunnel) sync(ctx context.Context, a *appliance, conn map[string]any, key string, pairs []pair) (all []ikeSA, err error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	session, err := vici.NewSession(vici.WithSocketPath(a.file("vici")))
	if err != nil {
		return nil, err
	}
	defer session.Close()
	call := func(command string, arguments map[string]any) (*vici.Message, error) {
		m, err := vici.MarshalMessage(arguments)
		if err != nil {
			return nil, err
		}
		return session.Call(ctx, command, m)
	}
	loaded, err := call("get-conns", map[string]any{})
	if err != nil {
		return nil, err
	}
	if names, _ := loaded.Get("conns").([]string); len(names) == 0 && key != "" {
		if _, err := call("load-shared", map[string]any{"id": connectionName, "type": "IKE", "data": key}); err != nil {
			return nil, err
		}
		if _, err := call("load-conn", conn); err != nil {
			return nil, err
		}
	}
	if all, err = listSAs(ctx, session); err != nil {
		return nil, err
	}
	for _, child := range t.due(all, pairs) {
		if _, err := call("initiate", map[string]any{"child": child, "timeout": -1}); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// listSAs returns the connection's security associations. It avoids Session.CallStreaming, which can return at the
// response while events are still queued. A subscriber has received them all by then.
func listSAs(ctx context.Context, session *vici.Session) (all []ikeSA, err error) {
	events := make(chan vici.Event, maxAssociations)
	session.NotifyEvents(events)
	defer session.StopEvents(events)
	defer context.AfterFunc(ctx, func() { _ = session.Close() })() // Subscribe has no context
	if err := session.Subscribe("list-sa"); err != nil {
		return nil, err
	}
	if _, err := session.Call(ctx, "list-sas", nil); err != nil {
		return nil, err
	}
	for range len(events) {
		var sa ikeSA
		if m, ok := (<-events).Message.Get(connectionName).(*vici.Message); ok && vici.UnmarshalMessage(m, &sa) == nil {
			all = append(all, sa)
		}
	}
	return all, nil
}

// due returns the children to initiate now, and records the attempt.
func (t *tunnel) due(associations []ikeSA, pairs []pair) []string {
	busy := slices.ContainsFunc(associations, func(sa ikeSA) bool { return sa.State != "ESTABLISHED" || len(sa.Children) > 0 })
	if !busy && time.Since(t.initiated) > initiateInterval {
		t.initiated, t.paired = time.Now(), time.Time{}
		return []string{connectionName}
	}
	if missing := missingChildren(associations, pairs); len(missing) > 0 && time.Since(t.paired) > pairInterval {
		t.paired = time.Now()
		return missing
	}
	return nil
}

// summarize reports the algorithms of an established tunnel. It returns an error if the remote gateway has
// narrowed the tunnel to fewer subnets.
func summarize(associations []ikeSA, pairs []pair, report *berthv1.SiteReport) error {
	algorithms := func(cipher, keySize string, others ...string) string {
		return strings.Join(strings.Fields(strings.TrimSuffix(cipher+"-"+keySize, "-")+" "+strings.Join(others, " ")), "/")
	}
	for _, sa := range associations {
		for _, child := range sa.Children {
			if !child.installed() {
				continue
			}
			if ike := algorithms(sa.Cipher, sa.KeySize, sa.Integrity, sa.PRF, sa.Group); ike > report.GetIke() { // the same one every time
				report.Up, report.Ike, report.Esp = true, ike, algorithms(child.Cipher, child.KeySize, child.Integrity)
			}
		}
	}
	children := childrenOf(associations)
	for _, p := range pairs {
		if !slices.ContainsFunc(children, func(c childSA) bool { return c.carries(p) }) {
			return errNarrowed
		}
	}
	return nil
}
