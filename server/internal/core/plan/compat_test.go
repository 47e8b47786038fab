package plan

import (
	"reflect"
	"slices"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

func TestReconcileWrapper(t *testing.T) {
	r := Reconcile(Input{Job: newJob("web", 3, 100), Allocs: slices.Values([]*berthv1.Alloc{}), Now: time.Unix(1, 0)})
	if len(r.Asks) != 1 || r.Asks[0].Count != 3 || len(r.Groups) != 1 {
		t.Errorf("got %+v, want one ask for three instances", r)
	}
	if got, want := reflect.TypeFor[Result]().NumField(), reflect.TypeFor[reconcile.Result]().NumField(); got != want {
		t.Errorf("Result has %d fields, but reconcile.Result has %d", got, want)
	}
}
