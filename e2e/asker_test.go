package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

const (
	requestInterval = 5 * time.Millisecond
	// requestTimeout is generous, because a slow test host is not a failure of the service.
	requestTimeout = 20 * time.Second
	// maxInFlight limits concurrent requests.
	maxInFlight = 200
)

// asker sends a steady stream of requests to a web service. It resolves an instance through SRV
// records for each request, rotating through the agents, and caches nothing.
type asker struct {
	service  string   // DNS name
	agents   []string // DNS server addresses
	resolver *net.Resolver
	client   *http.Client
	next     atomic.Int64 // index of the next agent

	cancel context.CancelFunc
	done   chan struct{}

	mu        sync.Mutex
	responses int            // total responses
	failures  []string       // request errors
	seen      map[string]int // responses by version since the last check
	last      string         // version of the last response
	streak    int            // consecutive responses from that version
}

// askerOf returns the asker that cmdAsk started.
func askerOf(ts *testscript.TestScript) *asker {
	a := clusterOf(ts).asker
	if a == nil {
		ts.Fatalf("no requests are being sent; use: ask SERVICE AGENT...")
	}
	return a
}

// cmdAsk sends a request to a service every 5 ms until the script ends, using the DNS servers of
// the given agents: ask web.default.berth. n1 n2
func cmdAsk(ts *testscript.TestScript, _ bool, args []string) {
	a := &asker{service: args[0], done: make(chan struct{}), seen: map[string]int{}}
	for _, name := range args[1:] {
		a.agents = append(a.agents, ts.Getenv(name+"_dns"))
	}
	a.resolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, network, a.agents[int(a.next.Add(1))%len(a.agents)])
	}}
	a.client = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	ctx, cancel := context.WithCancel(context.Background())
	a.cancel = cancel
	clusterOf(ts).asker = a
	go a.run(ctx)
	ts.Defer(func() { // runs before the cluster is stopped
		a.cancel()
		<-a.done
	})
}

// run sends requests until ctx is cancelled, and waits for those in flight.
func (a *asker) run(ctx context.Context) {
	defer close(a.done)
	var inFlight sync.WaitGroup
	defer inFlight.Wait()
	slots := make(chan struct{}, maxInFlight)
	tick := time.NewTicker(requestInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		slots <- struct{}{}
		inFlight.Go(func() {
			defer func() { <-slots }()
			// A request in flight is not cancelled.
			began := time.Now()
			version, err := a.request(context.WithoutCancel(ctx))
			a.record(began, version, err)
		})
	}
}

// request resolves the service and queries one instance. It returns the version, which is the last
// word of the response.
func (a *asker) request(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, found, err := a.resolver.LookupSRV(ctx, "", "", a.service)
	if err != nil {
		return "", err
	}
	if len(found) == 0 {
		return "", errors.New("no instance is ready")
	}
	at, err := a.resolver.LookupNetIP(ctx, "ip4", found[0].Target)
	if err != nil {
		return "", err
	}
	url := "http://" + net.JoinHostPort(at[0].String(), strconv.Itoa(int(found[0].Port))) + "/"
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := a.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "", fmt.Errorf("GET %s: %w", url, err)
	}
	words := strings.Fields(string(body))
	if resp.StatusCode != http.StatusOK || len(words) == 0 {
		return "", fmt.Errorf("GET %s: %s: %q", url, resp.Status, body)
	}
	return words[len(words)-1], nil
}

func (a *asker) record(began time.Time, version string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.failures = append(a.failures, fmt.Sprintf("%s to %s: %v", began.Format("15:04:05.000"), time.Now().Format("15:04:05.000"), err))
		return
	}
	a.responses++
	a.seen[version]++
	if version != a.last {
		a.last, a.streak = version, 0
	}
	a.streak++
}

// waitUntil waits until enough returns true. A failed request fails the script.
func (a *asker) waitUntil(ts *testscript.TestScript, what string, enough func() bool) {
	for deadline := time.Now().Add(endWithin); ; time.Sleep(pollInterval) {
		a.mu.Lock()
		failures, is := a.failures, enough()
		responses, seen := a.responses, fmt.Sprint(a.seen)
		a.mu.Unlock()
		if len(failures) > 0 {
			ts.Fatalf("%d requests failed, %d succeeded:\n%s", len(failures), responses, strings.Join(failures[:min(len(failures), 20)], "\n"))
		}
		if is {
			ts.Logf("[%d responses, no failures; by version since the last check: %s]", responses, seen)
			return
		}
		if time.Now().After(deadline) {
			ts.Fatalf("waited %v for %s; responses by version: %s", endWithin, what, seen)
		}
	}
}

// cmdAsked waits for a number of further responses. It checks that no request has failed and that
// exactly the given versions responded since the last check: asked 100 v1 v3
func cmdAsked(ts *testscript.TestScript, _ bool, args []string) {
	a := askerOf(ts)
	more, err := strconv.Atoi(args[0])
	ts.Check(err)
	a.mu.Lock()
	begun := a.responses
	a.mu.Unlock()
	a.waitUntil(ts, strings.Join(args, " "), func() bool { return a.responses >= begun+more })
	a.mu.Lock()
	defer a.mu.Unlock()
	want := slices.Sorted(slices.Values(args[1:]))
	if got := slices.Sorted(maps.Keys(a.seen)); !slices.Equal(got, want) {
		ts.Fatalf("got responses from %v, want %v", a.seen, want)
	}
	a.seen = map[string]int{}
}

// cmdSettled waits for a number of consecutive responses from one version: settled 100 v3
func cmdSettled(ts *testscript.TestScript, _ bool, args []string) {
	a := askerOf(ts)
	streak, err := strconv.Atoi(args[0])
	ts.Check(err)
	a.waitUntil(ts, strings.Join(args, " "), func() bool { return a.last == args[1] && a.streak >= streak })
	a.mu.Lock()
	defer a.mu.Unlock()
	a.seen = map[string]int{}
}
