package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func (s *scripted) mustApply(set func(*berthv1.LogEntry)) {
	s.t.Helper()
	if err := s.apply(set).Err; err != nil {
		s.t.Fatal(err)
	}
}

func (s *scripted) enableOwnership() {
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: tenancy.Level}}
	})
}

// applyNamespace creates or updates a namespace, and returns its ID.
func (s *scripted) applyNamespace(name string) string {
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{Name: name, Id: "chosen"}}
	})
	return s.store.View().NamespaceID(name)
}

func (s *scripted) dropNamespace(name string) {
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NamespaceDeleted{NamespaceDeleted: &berthv1.NamespaceDeleted{Name: name}}
	})
}

func TestNamespaceIDs(t *testing.T) {
	s := newScripted(t)
	s.applyNamespace("old")
	s.enableOwnership()
	if id := s.applyNamespace("old") + s.applyNamespace(DefaultNamespace); id != "" {
		t.Errorf("an existing namespace got the ID %q", id)
	}
	first := s.applyNamespace("shop")
	if updated := s.applyNamespace("shop"); first == "" || first == "chosen" || updated != first {
		t.Errorf("created with the ID %q, updated to %q", first, updated)
	}
	s.dropNamespace("shop")
	if second := s.applyNamespace("shop"); second == "" || second == first {
		t.Errorf("re-created with the ID %q after %q", second, first)
	}
}

// addGrants stores one object of each type that names the namespace shop.
func (s *scripted) addGrants() {
	s.applyNamespace("shop")
	s.index++
	s.store.Update(s.index, s.at, func(tx *state.Tx) {
		tx.PutToken(&berthv1.Token{Id: "t", Policies: []string{"viewer:shop"}, ExpireTime: timestamp(s.at.Add(time.Hour))})
		tx.PutPolicy(&berthv1.Policy{Name: "p", Namespaces: []*berthv1.NamespaceRule{{Name: "shop"}, {Name: "shop*"}}})
		tx.PutReservation(&berthv1.Reservation{Name: "r", Namespaces: []string{"shop"}, Jobs: []string{"shop/web", "default/shop"}})
		tx.PutMachine(&berthv1.Machine{Id: "m", Name: "m", Owner: &berthv1.MachineOwner{Namespace: "shop", Job: "db"}})
		tx.PutResource(&berthv1.Resource{Kind: "address_pool", Name: "a", Generation: 1, Spec: resource.Encode(&berthv1.AddressPool{Namespaces: []string{"shop"}})})
		tx.PutVariable(&berthv1.Variable{Namespace: "shop", Name: "@lb/web/acme/shop.example.com"})
		tx.PutEvaluation(&berthv1.Evaluation{Id: "e", Namespace: "shop", Job: "web"})
	})
}

func describeGrants(view *state.View) string {
	rules, reservation := view.Policy("p").GetNamespaces(), view.Reservation("r")
	pool := view.Resource(&berthv1.ResourceRef{Kind: "address_pool", Name: "a"})
	return fmt.Sprintln("token", view.Token("t").GetRevokeTime() == nil, "policy", rules[0].GetName(), rules[1].GetName(),
		"reservation", reservation.GetNamespaces(), reservation.GetJobs(), "machine", view.Machine("m").GetOwner().GetNamespace(),
		"pool", traffickind.AddressPool.Spec(pool).GetNamespaces(), pool.GetGeneration(),
		"leftovers", len(slices.Collect(view.Variables("shop", ""))), view.Evaluation("e") != nil, "record", view.DeletedNamespace("shop") != nil)
}

func TestDeletionRetiresTheName(t *testing.T) {
	for enabled, want := range map[bool]string{
		false: "token true policy shop shop* reservation [shop] [shop/web default/shop] machine shop pool [shop] 1 leftovers 1 true record false\n",
		true: "token false policy shop.deleted shop* reservation [shop.deleted] [shop.deleted/web default/shop] machine shop.deleted " +
			"pool [shop.deleted] 2 leftovers 0 false record true\n",
	} {
		s := newScripted(t)
		if s.addGrants(); enabled {
			s.enableOwnership()
		}
		s.dropNamespace("shop")
		s.applyNamespace("shop")
		restored, err := state.Read(bytes.NewReader(snapshotOf(t, s.store)))
		if err != nil {
			t.Fatal(err)
		}
		if got := describeGrants(restored.View()); got != want {
			t.Errorf("got  %swant %s", got, want)
		}
	}
}

// The details of a backup target record its damaged repositories.
func TestDeletionKeepsStatusDetails(t *testing.T) {
	s := newScripted(t)
	s.enableOwnership()
	s.applyNamespace("shop")
	ref, details := storagekind.BackupTarget.Ref("", "default"), resource.Encode(&berthv1.BackupTargetStatus{VerifyTime: timestamp(s.at)})
	s.index++
	s.store.Update(s.index, s.at, func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{
			Kind: ref.GetKind(), Name: ref.GetName(), Generation: 1, Status: &berthv1.ResourceStatus{Details: details},
			Spec: resource.Encode(&berthv1.BackupTarget{Namespaces: []string{"shop"}}),
		})
	})
	s.dropNamespace("shop")
	if status := s.store.View().Resource(ref).GetStatus(); status.GetObservedGeneration() != 2 || !proto.Equal(status.GetDetails(), details) {
		t.Errorf("got the status %v", status)
	}
}

func TestOnlyASuccessorsJobsCarryItsID(t *testing.T) {
	s := newScripted(t)
	s.enableOwnership()
	s.applyNamespace("first")
	s.applyNamespace("second")
	s.dropNamespace("second")
	for namespace, want := range map[string]string{"first": "", "second": s.applyNamespace("second")} {
		s.mustApply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{Name: "j", Namespace: namespace, Version: 1}}}
		})
		if got := s.store.View().Job(namespace, "j").GetNamespaceId(); got != want {
			t.Errorf("%s: got %q, want %q", namespace, got, want)
		}
	}
}
