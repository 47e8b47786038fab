package discovery

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func service(name, address string) *berthv1.Known {
	return &berthv1.Known{Topic: berthv1.ServiceTopic("default", name), Instances: []*berthv1.ServiceInstance{{Address: address}}}
}

// receive watches a topic and delivers its data.
func receive(c *Catalog, k *berthv1.Known) {
	sub := c.Subscribe()
	defer sub.Close()
	sub.Want([]*berthv1.Topic{k.GetTopic()})
	c.Know(k)
}

// resolve returns a service's addresses or an error, and the time that the lookup took.
func resolve(t *testing.T, c *Catalog, topic *berthv1.Topic) string {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	start := time.Now()
	k, err := c.Lookup(ctx, topic)
	var addresses []string
	for _, i := range k.GetInstances() {
		addresses = append(addresses, i.GetAddress())
	}
	return fmt.Sprint(addresses, err == nil, time.Since(start))
}

func wantName(t *testing.T, c *Catalog, name, want string) {
	t.Helper()
	if got := resolve(t, c, berthv1.ServiceTopic("default", name)); got != want {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func TestNamesOutliveTheirTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		receive(c, service("web", "10.0.0.1"))
		c.Disconnected(time.Now())
		for i := range 2 * maxTopics {
			if got := resolve(t, c, berthv1.AddressTopic(fmt.Sprint(i))); got != "[] false 0s" {
				t.Fatalf("a reverse lookup: %s", got)
			}
		}
		if c.topics["service:default/web"] == nil {
			t.Error("addresses evicted a service")
		}
		wantName(t, c, "db", "[] false 2s") // the agent may be reconnecting
		time.Sleep(2 * watchTTL)
		c.Topics()
		wantName(t, c, "web", "[10.0.0.1] true 0s")
		wantName(t, c, "db", "[] false 0s")
		c.Disconnected(time.Time{}) // connected to a server that does not respond
		wantName(t, c, "web", "[10.0.0.1] true 1s")
		c.Know(service("web", "10.0.0.2"))
		wantName(t, c, "web", "[10.0.0.2] true 0s")
	})
}

func TestSavedNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, path := New(), filepath.Join(t.TempDir(), "dns", "names")
		ctx, stop := context.WithCancel(t.Context())
		go c.SaveNames(ctx, path, slog.New(slog.DiscardHandler))
		receive(c, service("gone", "10.0.0.1"))
		synctest.Wait()
		receive(c, &berthv1.Known{Topic: berthv1.VariableTopic("default", "v"), Variable: &berthv1.Variable{Namespace: "private"}})
		receive(c, &berthv1.Known{Topic: berthv1.ZoneTopic(), ZoneComplete: true, Zone: []*berthv1.Known{service("db", "10.0.0.2")}})
		stop() // during the pause between writes
		synctest.Wait()

		next := New()
		next.Disconnected(time.Now())
		if err := next.LoadNames(path); err != nil {
			t.Fatal(err)
		}
		wantName(t, next, "db", "[10.0.0.2] true 0s")
		wantName(t, next, "gone", "[] true 0s")
		b, err := os.ReadFile(path)
		if err != nil || strings.Contains(string(b), "private") {
			t.Fatalf("%q, %v", b, err)
		}
		if err := os.WriteFile(path, b[:len(b)/2], 0o600); err != nil || New().LoadNames(path) == nil {
			t.Errorf("a truncated file was loaded (%v)", err)
		}
	})
}

func TestSavedNamesAreBounded(t *testing.T) {
	s := New().saved
	s.update(service("web", "10.0.0.1"))
	for i := range maxSavedRecords + 1 {
		s.update(&berthv1.Known{Topic: berthv1.AddressTopic(fmt.Sprint(i)), NodeName: "n"})
	}
	if len(s.entries) > maxSavedRecords || s.get(berthv1.ServiceTopic("default", "web")) == nil {
		t.Errorf("%d entries, with the service: %v", len(s.entries), s.get(berthv1.ServiceTopic("default", "web")))
	}
}
