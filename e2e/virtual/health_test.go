package virtual

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/testkit/inbox"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// healthLab is a cluster with a service, whose problems go to a real SMTP server and a webhook.
type healthLab struct {
	*cluster
	in *inbox.Inbox
	// read is the number of the webhook's messages that expect has checked.
	read int
}

// inHealthLab runs a test with three servers and three agents. a2 and a3 are in rack r2, and a1 watches its uplink.
func inHealthLab(t *testing.T, test func(*healthLab)) {
	in, err := inbox.Start(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	synctest.Test(t, func(t *testing.T) {
		l := &healthLab{cluster: newCluster(t, 3, 3), in: in}
		defer l.close()
		l.setUplink("up")
		watched := &agent.Conditions{Uplinks: []string{"eth0"}}
		for _, name := range berthv1.BuiltinConditions() {
			if name != berthv1.ConditionUplinkDown {
				watched.Checks = append(watched.Checks, agent.ConditionCheck{Name: name, Action: "off"})
			}
		}
		for i, a := range l.agents {
			a.crash()
			a.configure = func(cfg *agent.Config) {
				if cfg.Meta = map[string]string{"rack": "r2"}; i == 0 {
					cfg.Meta, cfg.Conditions = nil, watched
				}
			}
			a.start()
		}
		l.set("notification", "hook", &berthv1.Notification{Type: "webhook", Scope: "cluster", Url: in.URL + "/hook"})
		l.set("notification", "mail", &berthv1.Notification{Type: "mail", Scope: "cluster", Mail: &berthv1.MailDestination{
			Server: in.SMTP, From: "berth@example.com", To: []string{"ops@example.com"}, Tls: "none",
		}})
		l.register(service("web", 2))
		l.waitConverged(map[string]int{"web": 2}, 2*time.Minute)
		test(l)
	})
}

func (l *healthLab) must(_ any, err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *healthLab) conn() *grpc.ClientConn { return l.user[l.leader().name] }

func (l *healthLab) set(kind, name string, spec proto.Message) {
	l.t.Helper()
	l.must(call(l.cluster, setResource, &berthv1.SetResourceRequest{Kind: kind, Name: name, Spec: resource.Encode(spec)}))
}

func (l *healthLab) delete(kind, name string) {
	l.t.Helper()
	l.must(berthv1.NewResourceServiceClient(l.conn()).DeleteResource(l.t.Context(), &berthv1.DeleteResourceRequest{Kind: kind, Name: name}))
}

func (l *healthLab) setVariable(name string, items map[string]string) {
	l.t.Helper()
	l.must(berthv1.NewVariableServiceClient(l.conn()).SetVariable(l.t.Context(), &berthv1.SetVariableRequest{Variable: &berthv1.Variable{Name: name, Items: items}}))
}

func (l *healthLab) setUplink(state string) {
	dir := filepath.Join(l.agents[0].root(), "sys/class/net/eth0")
	l.must(nil, os.MkdirAll(dir, 0o755))
	l.must(nil, os.WriteFile(filepath.Join(dir, "operstate"), []byte(state), 0o644))
}

func (l *healthLab) setCertificate(lifetime time.Duration) {
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"shop.example"}, NotBefore: time.Now(), NotAfter: time.Now().Add(lifetime)}
	cert, err := x509.CreateCertificate(nil, template, template, public, key)
	l.must(nil, err)
	der, _ := x509.MarshalPKCS8PrivateKey(key)
	l.setVariable("tls", map[string]string{
		"cert": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})), "key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
	})
}

func (l *healthLab) stop(job string) {
	l.t.Helper()
	l.must(call(l.cluster, stopJob, &berthv1.StopJobRequest{Job: job}))
}

func listProblems(ctx context.Context, conn grpc.ClientConnInterface, q *berthv1.ListProblemsRequest) (*berthv1.ListProblemsResponse, error) {
	return berthv1.NewHealthServiceClient(conn).ListProblems(ctx, q)
}

func idsOf(problems []*berthv1.HealthProblem) (ids []string) {
	for _, p := range problems {
		ids = append(ids, p.GetId())
	}
	return slices.Sorted(slices.Values(ids))
}

// listed fails unless exactly these problems are listed, each with a cause and a next step.
func (l *healthLab) listed(want ...string) *berthv1.ListProblemsResponse {
	l.t.Helper()
	resp, err := call(l.cluster, listProblems, &berthv1.ListProblemsRequest{})
	if err != nil || !slices.Equal(idsOf(resp.GetProblems()), slices.Sorted(slices.Values(want))) ||
		slices.ContainsFunc(resp.GetProblems(), func(p *berthv1.HealthProblem) bool { return p.GetCause() == "" || p.GetNextStep() == "" }) {
		l.t.Fatalf("want the problems %q, got %v, %v", want, protojson.Format(resp), err)
	}
	return resp
}

func (l *healthLab) messages(path string) (all []*berthv1.NotificationMessage) {
	for _, item := range l.in.Items(path) {
		m := &berthv1.NotificationMessage{}
		l.must(nil, protojson.Unmarshal([]byte(item.Body), m))
		all = append(all, m)
	}
	return all
}

// expect fails unless the new messages of the webhook have exactly these problems and recoveries, and the
// mails the same titles. It returns the titles.
func (l *healthLab) expect(problems, recoveries []string) (titles []string) {
	l.t.Helper()
	all, mails := l.messages("/hook"), l.in.Items("mail")
	var raised, resolved []*berthv1.HealthProblem
	for i, m := range all[l.read:] {
		raised, resolved, titles = append(raised, m.GetProblems()...), append(resolved, m.GetResolved()...), append(titles, m.GetTitle())
		if len(mails) != len(all) || mails[l.read+i].Header.Get("Subject") != "[Berth] "+m.GetTitle() {
			l.t.Fatalf("the mails differ from the %d messages of the webhook, such as %q: %v", len(all), m.GetTitle(), mails)
		}
	}
	if !slices.Equal(idsOf(raised), slices.Sorted(slices.Values(problems))) || !slices.Equal(idsOf(resolved), slices.Sorted(slices.Values(recoveries))) {
		l.t.Fatalf("want the problems %q and the recoveries %q, got %q and %q", problems, recoveries, raised, resolved)
	}
	l.t.Log(titles)
	l.read = len(all)
	return titles
}

func withConfig(job *berthv1.Job, config map[string]any) *berthv1.Job {
	job.Groups[0].Tasks[0].Config, _ = structpb.NewStruct(config)
	return job
}

func withMemory(job *berthv1.Job, mib uint64) *berthv1.Job {
	job.Groups[0].Tasks[0].Resources.MemoryMib = mib
	return job
}

// healthFault is a fault with the IDs of its problems. inject returns the repair.
type healthFault struct {
	ids    string
	inject func(l *healthLab) (repair func())
}

// healthFaults holds faults by round. Those of one round do not affect each other.
var healthFaults = [][]healthFault{{
	{"node//a1/uplink-down", func(l *healthLab) func() {
		l.setUplink("down")
		return func() { l.setUplink("up") }
	}},
	{"job/default/crash/health", func(l *healthLab) func() {
		l.register(withConfig(service("crash", 1), map[string]any{"run_for": "2s", "exit_code": 1}))
		return func() { l.register(service("crash", 1)) }
	}},
	{"job/default/huge/health", func(l *healthLab) func() {
		l.register(withMemory(service("huge", 1), 1<<20))
		return func() { l.stop("huge") }
	}},
	{"storage_pool//fast/ready", func(l *healthLab) func() {
		dir := filepath.Join(l.t.TempDir(), "missing")
		l.set("storage_pool", "fast", &berthv1.StoragePool{Local: &berthv1.LocalPool{Path: dir}})
		return func() { l.must(nil, os.Mkdir(dir, 0o755)) }
	}},
	{"cluster_backup//default/ready", func(l *healthLab) func() {
		l.setVariable("backups", map[string]string{"password": "secret"})
		l.set("backup_target", "default", &berthv1.BackupTarget{Location: l.t.TempDir(), Credentials: "default/backups", Verify: "never"})
		l.set("cluster_backup", "default", &berthv1.ClusterBackupPolicy{}) // it has no passphrase
		return func() { l.delete("cluster_backup", "default") }
	}},
	{"load_balancer/default/front/ready load_balancer/default/front/certificate:https:tls", func(l *healthLab) func() {
		l.setCertificate(72 * time.Hour)
		spec := &berthv1.LoadBalancer{} // no node has HAProxy
		l.must(nil, protojson.Unmarshal([]byte(`{"listeners": [{"name": "https", "port": 8443, "tls": {"secrets": ["tls"]}, "routes": [{"service": "web"}]}]}`), spec))
		l.set("load_balancer", "front", spec)
		return func() { l.delete("load_balancer", "front") }
	}},
	{"notification/default/chat/ready", func(l *healthLab) func() { // a kind without a source of its own
		l.set("notification", "chat", &berthv1.Notification{Type: "chat", Credentials: "chat"})
		return func() { l.setVariable("chat", map[string]string{"url": l.in.URL + "/chat"}) }
	}},
	{"server//FOLLOWER/down", func(l *healthLab) func() {
		s := l.follower()
		s.crash()
		return s.start
	}},
}, {
	{"node_pool//default/memory node_pool//default/failover", func(l *healthLab) func() {
		l.register(withMemory(service("big", 3), 7400))
		return func() { l.stop("big") }
	}},
}}

func (l *healthLab) follower() *serverHost {
	return l.servers[slices.IndexFunc(l.servers, func(s *serverHost) bool { return s != l.leader() })]
}

func TestHealthReportsEachFaultOnce(t *testing.T) {
	inHealthLab(t, func(l *healthLab) {
		for _, round := range healthFaults {
			var ids []string
			var repairs []func()
			for _, f := range round {
				ids = append(ids, strings.Fields(strings.ReplaceAll(f.ids, "FOLLOWER", l.follower().name))...)
				repairs = append(repairs, f.inject(l))
			}
			time.Sleep(6 * time.Minute)
			l.listed(ids...)
			l.expect(ids, nil)
			for _, repair := range repairs {
				repair()
			}
			time.Sleep(5 * time.Minute)
			l.listed()
			l.expect(nil, ids)
		}

		rack := []string{"node//a2/down", "node//a3/down"}
		l.agents[1].crash()
		time.Sleep(20 * time.Second)
		l.agents[2].crash()
		time.Sleep(5 * time.Minute)
		l.listed(rack...)
		if titles := l.expect(rack, nil); !slices.Equal(titles, []string{"critical: 2 problems in rack r2"}) {
			l.t.Errorf("a dead rack caused the messages %q", titles)
		}
		l.agents[1].start()
		l.agents[2].start()
		time.Sleep(3 * time.Minute)
		l.listed()
		if titles := l.expect(nil, rack); len(titles) != 1 {
			l.t.Errorf("the rack's recovery caused the messages %q", titles)
		}
	})
}

func TestHealthyClusterHasNoProblems(t *testing.T) {
	suite.Full(t)
	inHealthLab(t, func(l *healthLab) {
		changes := map[int]func(){
			5:  func() { l.register(withConfig(service("web", 4), map[string]any{"start_delay": "20s"})) },
			15: func() { l.register(hostJob("report", 0)) },
			16: func() {
				l.must(berthv1.NewJobServiceClient(l.conn()).DispatchJob(l.t.Context(), &berthv1.DispatchJobRequest{Job: "report"}))
			},
			20: func() {
				l.must(berthv1.NewOperatorServiceClient(l.conn()).TransferLeadership(l.t.Context(), &berthv1.TransferLeadershipRequest{}))
			},
			30: func() {
				l.set("storage_pool", "fast", &berthv1.StoragePool{Local: &berthv1.LocalPool{Path: l.t.TempDir()}})
			},
			40: func() { l.register(service("web", 1)) },
			50: func() { l.delete("storage_pool", "fast") },
		}
		for minute := range 60 {
			if change := changes[minute]; change != nil {
				change()
			}
			for range 12 {
				l.listed()
				time.Sleep(5 * time.Second)
			}
		}
		l.expect(nil, nil)
	})
}

func TestNotificationsSurviveLeaderChanges(t *testing.T) {
	inHealthLab(t, func(l *healthLab) {
		l.set("silence", "others", &berthv1.Silence{Scope: "cluster", Match: []string{"server/*", "notification/*"}, Until: "2100-01-01T00:00:00Z"})
		l.set("notification", "alive", &berthv1.Notification{Type: "heartbeat", Url: l.in.URL + "/alive"})
		l.set("notification", "events", &berthv1.Notification{
			Type: "webhook", Url: l.in.URL + "/events", Severity: "none", JobEvents: []string{"failed", "completed"}, Jobs: []string{"night*"}, Delay: durationpb.New(0),
		})
		replaceLeader := func() {
			s := l.leader()
			s.crash()
			time.Sleep(20 * time.Second)
			s.start()
		}
		for name, code := range map[string]int{"nightly": 0, "nightmare": 1, "daily": 0} {
			job := hostJob(name, code)
			l.register(job)
			l.must(berthv1.NewJobServiceClient(l.conn()).DispatchJob(l.t.Context(), &berthv1.DispatchJobRequest{Job: name}))
		}
		ids := []string{"job/default/nightmare/health", "node//a1/uplink-down"}
		l.in.Refuse.Store(true)
		l.setUplink("down")
		time.Sleep(3 * time.Minute)
		replaceLeader()
		if resp := l.listed(append([]string{"notification/default/alive/ready", "notification/default/events/ready", "notification/default/hook/ready",
			"notification/default/mail/ready"}, ids...)...); resp.GetSilenced() != 4 {
			l.t.Errorf("%d problems are silenced", resp.GetSilenced())
		}
		l.in.Refuse.Store(false)
		time.Sleep(3 * time.Minute)
		l.expect(ids, nil)
		replaceLeader()
		time.Sleep(5 * time.Minute)
		l.expect(nil, nil)

		// A recovery during an election is sent. A problem that outlasts its silence is sent then.
		l.set("silence", "soon", &berthv1.Silence{Scope: "cluster", Match: []string{"job/*"}, Until: time.Now().Add(6 * time.Minute).Format(time.RFC3339)})
		l.register(withMemory(service("huge", 1), 1<<20))
		l.setUplink("up")
		replaceLeader()
		time.Sleep(5 * time.Minute)
		l.expect(nil, ids[1:])
		time.Sleep(2 * time.Minute)
		l.expect([]string{"job/default/huge/health"}, nil)

		events := map[string]int{}
		for _, m := range l.messages("/events") {
			for _, e := range m.GetEvents() {
				parent, _, _ := strings.Cut(e.GetJob(), ".")
				events[parent+" "+e.GetType()]++
			}
		}
		if !maps.Equal(events, map[string]int{"nightly completed": 1, "nightmare failed": 1}) {
			l.t.Errorf("events: %v", events)
		}
		l.checkHeartbeat()
	})
}

// checkHeartbeat checks that the heartbeat ends with the quorum, and that the last server then reports why.
func (l *healthLab) checkHeartbeat() {
	beats := func(d time.Duration) int {
		before := len(l.in.Items("/alive"))
		time.Sleep(d)
		return len(l.in.Items("/alive")) - before
	}
	if n := beats(3 * time.Minute); n != 3 {
		l.t.Errorf("%d heartbeats in 3 minutes", n)
	}
	last := l.leader()
	for _, s := range l.servers {
		if s != last {
			s.crash()
		}
	}
	if n := beats(3 * time.Minute); n != 0 {
		l.t.Errorf("%d heartbeats without a quorum", n)
	}
	resp, err := listProblems(l.t.Context(), l.user[last.name], &berthv1.ListProblemsRequest{Namespace: "default", Stale: true})
	if err != nil || !strings.Contains(fmt.Sprint(resp.GetProblems()[0]), "cluster has no leader") {
		l.t.Errorf("without a leader: %v, %v", resp, err)
	}
}

// A tenant who edits a notification that no longer has a scope must not get what it had recorded of the cluster.
func TestNarrowedNotificationForgetsTheCluster(t *testing.T) {
	suite.Full(t)
	inHealthLab(t, func(l *healthLab) {
		l.set("notification", "team", &berthv1.Notification{Type: "webhook", Scope: "cluster", Credentials: "missing"})
		l.setUplink("down")
		time.Sleep(4 * time.Minute)
		l.set("notification", "team", &berthv1.Notification{Type: "webhook", Url: l.in.URL + "/team"})
		time.Sleep(5 * time.Minute)
		if got := l.messages("/team"); len(got) > 0 || len(l.messages("/hook")) == 0 {
			l.t.Errorf("the namespace got %v", got)
		}
	})
}

func TestUsageHistorySurvivesElections(t *testing.T) {
	inHealthLab(t, func(l *healthLab) {
		minutes := func() (n int) {
			h, err := berthv1.NewUsageServiceClient(l.conn()).GetJobUsageHistory(l.t.Context(), &berthv1.GetJobUsageHistoryRequest{Job: "web"})
			l.must(nil, err)
			return len(h.GetUsage()[0].GetPoints())
		}
		time.Sleep(4 * time.Minute)
		// These servers have no data directory, so each restarts with an empty archive.
		for _, s := range slices.Concat([]*serverHost{l.leader()}, l.servers) {
			before := minutes()
			s.crash()
			time.Sleep(20 * time.Second)
			s.start()
			time.Sleep(80 * time.Second)
			if after := minutes(); before < 3 || after < max(before-1, 3) {
				l.t.Fatalf("%d minutes before the loss of %s, and %d after", before, s.name, after)
			}
		}
	})
}
