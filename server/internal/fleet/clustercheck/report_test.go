package clustercheck

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestFinalState(t *testing.T) {
	slow := &result{outcome: berthv1.CheckResult_slow, cause: "slow"}
	for want, results := range map[string][]*result{
		"passed ":                                   {passed("ok"), skipped("busy"), slow},
		"incomplete VM with KVM on h1: down":        {passed("ok"), unknown("down")},
		"failed VM with KVM on h1: bad \uFFFD text": {unknown("down"), failed("bad\n\xff text")},
	} {
		p := newReport(time.Now())
		for i, r := range results {
			p.add(rowVM, fmt.Sprint("h", i), r)
		}
		if s := p.final(time.Now()); s.GetState()+" "+s.GetMessage() != want {
			t.Errorf("got %q, %q; want %q", s.GetState(), s.GetMessage(), want)
		}
	}
	p := newReport(time.Now())
	p.abort(errors.New("no host"))
	if s := p.final(time.Now()); s.GetState() != fleetkind.CheckIncomplete || s.GetMessage() != "no host" {
		t.Errorf("a check that could not start is %v", s)
	}
}

func TestLargeReportFitsAndKeepsItsFailures(t *testing.T) {
	const hosts, broken = 3000, 30
	p := newReport(time.Now())
	for i := range hosts {
		r := passed("ok")
		if i >= hosts-broken {
			r = failed("%s", strings.Repeat("cause ", 200)).then("repair it")
		}
		p.add(rowVM, fmt.Sprintf("host-%04d", i), r)
	}
	s := p.final(time.Now())
	row, failures := s.GetRows()[0], 0
	for _, r := range row.GetResults() {
		if r.GetOutcome() == berthv1.CheckResult_failed {
			failures++
		}
	}
	if size := proto.Size(resource.Encode(s)); size > maxStatusBytes || size < maxStatusBytes-200 {
		t.Errorf("the status has %d bytes", size)
	}
	if failures != broken || row.GetCounts()["ok"] != hosts-broken || len(row.GetResults())+int(s.GetOmitted()) != hosts {
		t.Errorf("%d failures and %d results are listed, %d omitted; counts %v", failures, len(row.GetResults()), s.GetOmitted(), row.GetCounts())
	}
}

func TestHealthShowsTheLatestCheckOfEachHost(t *testing.T) {
	store := state.New()
	update := func(f func(tx *state.Tx, revision uint64)) {
		revision := store.Revision() + 1
		store.Update(revision, time.Now(), func(tx *state.Tx) { f(tx, revision) })
	}
	join := func(name string) {
		update(func(tx *state.Tx, revision uint64) {
			tx.PutNode(&berthv1.Node{Id: fmt.Sprint("id", revision), Name: name, CreateRevision: revision})
		})
	}
	check := func(results map[string]*result, nodes ...string) {
		p := newReport(time.Now())
		for node, r := range results {
			p.add(rowVM, node, r)
		}
		update(func(tx *state.Tx, revision uint64) {
			tx.PutResource(&berthv1.Resource{
				Kind: fleetkind.ClusterCheck.Name, Name: fmt.Sprint("c", revision), CreateRevision: revision, Spec: resource.Encode(&berthv1.ClusterCheck{Nodes: nodes}),
				Status: &berthv1.ResourceStatus{Details: resource.Encode(p.final(time.Now()))},
			})
		})
	}
	expect := func(when, want string) {
		t.Helper()
		r := &feature.Report{View: store.View()}
		AddProblems(r)
		var names []string
		for _, p := range r.Problems {
			names = append(names, p.Name)
		}
		if fmt.Sprint(names) != want {
			t.Errorf("%s: problems of %v, want %s", when, names, want)
		}
	}
	join("h1")
	join("h2")
	check(map[string]*result{"h1": failed("no KVM"), "h2": failed("no KVM")})
	expect("after the failures", "[h1 h2]")
	check(nil, "h1", "absent")
	expect("after a check that could not start", "[h1 h2]")
	check(map[string]*result{"h1": skipped("busy")}, "h1")
	expect("after h1 has skipped the test", "[h1 h2]")
	check(map[string]*result{"h1": passed("ok")}, "h1")
	expect("after h1 has passed", "[h2]")
	join("h2")
	expect("after h2 was reinstalled", "[]")
}
