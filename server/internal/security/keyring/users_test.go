package keyring

import (
	"bytes"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

func TestUserSecretsFollowTheActiveKey(t *testing.T) {
	f := newFixture(t, "")
	record, err := f.SealUser(t.Context(), &berthv1.User{Id: "u1", Name: "alice"}, &berthv1.UserSecrets{PasswordHash: "planted"})
	f.must(err)
	f.must(controllers.Commit(t.Context(), f.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_UserChanged{UserChanged: &berthv1.UserChanged{Record: record}}
	}))
	f.restart("secret")
	f.must(f.enable(t.Context()))
	for range 2 {
		f.must(f.Rotate(t.Context(), true))
		view := f.store.View()
		var snapshot bytes.Buffer
		f.must(view.Write(&snapshot))
		secrets, err := f.UserSecrets(view, view.UserRecord("u1"))
		f.must(err)
		if secrets.GetPasswordHash() != "planted" || len(view.Keyring().GetKeys()) != 1 || bytes.Contains(snapshot.Bytes(), []byte("planted")) {
			t.Errorf("got %v with %d keys, or the snapshot has the secret", secrets, len(view.Keyring().GetKeys()))
		}
	}
	other := &berthv1.UserRecord{User: &berthv1.User{Id: "u2"}, Secrets: f.store.View().UserRecord("u1").GetSecrets()}
	if _, err := f.UserSecrets(f.store.View(), other); err == nil {
		t.Error("one user's secrets opened as another's")
	}
}
