package people

import (
	"fmt"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestDirectoryCannotAssignSystemOrTakenIDs(t *testing.T) {
	store := state.NewSized(16)
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutUser(&berthv1.UserRecord{User: &berthv1.User{Id: "b", Name: "bob", Unix: &berthv1.UnixIdentity{Uid: 4002, Gid: 4002}}})
	})
	for _, c := range []struct {
		reported *berthv1.UnixIdentity
		want     string
	}{
		{&berthv1.UnixIdentity{Uid: 4001, Gid: 100, Groups: []uint32{0, 42, 999, 4100, 65534}}, "4001 100 [4100]"},
		{&berthv1.UnixIdentity{Uid: 4002, Gid: 4001}, "0 0 []"},
		{&berthv1.UnixIdentity{Uid: 33, Gid: 4001}, "0 0 []"},
		{&berthv1.UnixIdentity{Uid: 65534, Gid: 4001}, "0 0 []"},
		{&berthv1.UnixIdentity{Uid: 4001, Gid: 42}, "0 0 []"},
		{nil, "0 0 []"},
	} {
		a := &account{User: &berthv1.User{Id: "a", Unix: &berthv1.UnixIdentity{Uid: 4009, Gid: 4009, FromDirectory: true}}}
		a.followUnix(store.View(), c.reported)
		if got := fmt.Sprint(a.GetUnix().GetUid(), a.GetUnix().GetGid(), a.GetUnix().GetGroups()); got != c.want {
			t.Errorf("%v: got %s, want %s", c.reported, got, c.want)
		}
	}
	if err := (&account{User: &berthv1.User{}}).setUnix(store.View(), &berthv1.UnixIdentity{Uid: 65534, Gid: 100}); err == nil {
		t.Error("a user got the uid of ordinary exec tasks")
	}
}
