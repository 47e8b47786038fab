package declare

import (
	"bytes"
	"context"
	"slices"
	"testing"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/core/apply"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNounListsNameKinds(t *testing.T) {
	for _, name := range slices.Concat(cli.SortedKeys(nounLists), cli.SortedKeys(nouns)) {
		if kind, err := apply.New(nil).Kind(name); err != nil || kind.Name != name {
			t.Errorf("%q is not the name of a kind: %v", name, err)
		}
	}
}

func TestSummariesAreThoseOfTheObjects(t *testing.T) {
	table := cli.Table[*berthv1.VMInfo]{
		Columns: []ui.Column{{Title: "VM"}},
		Row:     func(vm *berthv1.VMInfo) []any { return []any{vm.GetNamespace() + "/" + vm.GetName()} },
	}
	printList := fromSummaries(table.Print, func(context.Context, listing) ([]*berthv1.VMInfo, error) {
		return []*berthv1.VMInfo{{Namespace: "lab", Name: "db"}, {Namespace: "shop", Name: "db"}, {Namespace: "shop", Name: "db2"}}, nil
	})
	var out bytes.Buffer
	objects := []*apply.Object{{ID: apply.ID{Kind: "vm", Namespace: "shop", Name: "db"}}}
	err := printList(t.Context(), listing{&cli.App{Streams: cli.Streams{Out: &out}}, "*", objects})
	if want := "VM\nshop/db\n"; err != nil || out.String() != want {
		t.Errorf("printed %q (%v), want %q", &out, err, want)
	}
}
