package pki

import (
	"bytes"
	"encoding/base64"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/security/pki/transit"
	"github.com/berthd/berth/internal/testkit/transittest"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestWrappedKeyFile(t *testing.T) {
	dir := t.TempDir()
	service, path := must(transittest.Mock(dir)), filepath.Join(dir, "server.json")
	defer service.Close()
	must(0, WriteFile(path, must(NewServerKeys(nil)).Export()))
	keys := must(LoadServerKeys(path))
	set := func(s *berthv1.KeyService) error {
		must(0, keys.Adopt(keys.CA().ChangePolicy(func(a *berthv1.Authority) { a.KeyService = s })))
		return keys.SyncWrapping(t.Context())
	}
	want := func(version uint64) {
		t.Helper()
		m, file := keys.Proto(), must(os.ReadFile(path))
		for _, secret := range append(append([][]byte{m.GetSecret()}, m.GetRetiredSecrets()...), m.GetStagedSecrets()...) {
			if plain := bytes.Contains(file, []byte(base64.StdEncoding.EncodeToString(secret))); plain != (version == 0) {
				t.Fatalf("a secret is in plain text: %t, with key version %d", plain, version)
			}
		}
		if status := keys.WrappingStatus(); status.GetKeyVersion() != version {
			t.Fatalf("status %v, want key version %d", status, version)
		}
		defer service.Down.Store(service.Down.Swap(false))
		if !proto.Equal(must(LoadServerKeys(path)).Proto(), m) {
			t.Fatal("the file differs from the keys in memory")
		}
	}

	service.Down.Store(true)
	wantError(t, set(service.Settings), "cannot encrypt")
	want(0)
	service.Down.Store(false)
	wantError(t, keys.SyncWrapping(t.Context()), "")
	want(1)

	// While the service is down, a running server can rotate the secret, and a stopped one cannot start.
	service.Down.Store(true)
	secret := NewSecret()
	must(0, keys.Stage(secret))
	want(1)
	must(0, keys.Adopt(must(keys.CA().RotateSecret(secret))))
	wantError(t, keys.SyncWrapping(t.Context()), "cannot encrypt")
	if want(1); keys.WrappingStatus().GetError() == "" {
		t.Error("the status hides the failure")
	}
	if _, err := LoadServerKeys(path); !problem.Is(err, problem.Unavailable) {
		t.Errorf("loading without the service: %v", err)
	}
	_, err := keys.File(t.Context())
	wantError(t, err, "cannot encrypt")

	service.Down.Store(false)
	must(0, service.Rotate())
	wantError(t, keys.SyncWrapping(t.Context()), "")
	want(2)

	// A wrong setting keeps the working envelope.
	wrong := proto.CloneOf(service.Settings)
	wrong.Key = "other"
	wantError(t, set(wrong), "permission denied")
	want(2)

	damaged := bytes.Replace(must(os.ReadFile(path)), []byte(`"sealed":`), []byte(`"unknown":`), 1)
	_, err = ParseServerKeys(damaged)
	wantError(t, err, "damaged")

	must(0, WriteFile(path+".old", keys.Export()))
	wantError(t, set(service.Settings), "")
	if got := keys.WrappingStatus().GetError(); !bytes.Contains([]byte(got), []byte("plain text")) {
		t.Errorf("with a plain copy: %q", got)
	}

	service.Down.Store(true)
	wantError(t, set(nil), "")
	want(0)
}

func TestInvalidKeyService(t *testing.T) {
	for want, edit := range map[string]func(*berthv1.KeyService){
		"":                   func(s *berthv1.KeyService) { s.Url = "http://127.0.0.1:8200" },
		"invalid URL":        func(s *berthv1.KeyService) { s.Url = "https://user:password@bao.example.com" },
		"in plain text":      func(s *berthv1.KeyService) { s.Url = "http://bao.example.com" },
		"invalid key name":   func(s *berthv1.KeyService) { s.Key = "a/b" },
		"invalid mount path": func(s *berthv1.KeyService) { s.Mount = "transit/../sys" },
		"invalid namespace":  func(s *berthv1.KeyService) { s.Namespace = "a\nb" },
		"absolute path":      func(s *berthv1.KeyService) { s.TokenFile = "token" },
		"PEM certificates":   func(s *berthv1.KeyService) { s.Ca = "text" },
	} {
		s := &berthv1.KeyService{Url: "https://bao.example.com", Mount: "transit", Key: "berth"}
		edit(s)
		wantError(t, transit.Validate(s), want)
	}
}
