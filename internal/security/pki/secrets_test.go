package pki

import (
	"bytes"
	"path/filepath"
	"testing"

	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/testkit/powercut"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Through any sequence of rotations, abandoned attempts, replays and restarts, a server has the
// secret of the newest CA, and never loses a setting or a retired secret.
func TestSecretRotationProperty(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		keys := must(NewServerKeys(nil))
		first, secret := must(ParseServerKeys(keys.Export())), keys.Proto().GetSecret()
		history := []*berthv1.Authority{keys.CA().State()}
		adopt := func(next *berthv1.Authority) {
			history = append(history, next)
			must(0, keys.Adopt(next))
		}
		adopt(keys.CA().ChangePolicy(func(a *berthv1.Authority) { a.EnforceAuth = true }))
		t.Repeat(map[string]func(*rapid.T){
			"abandon": func(*rapid.T) { must(0, keys.Stage(NewSecret())) },
			"restart": func(*rapid.T) { keys = must(ParseServerKeys(keys.Export())) },
			"replay":  func(t *rapid.T) { must(0, keys.Adopt(rapid.SampledFrom(history).Draw(t, "old"))) },
			"rotate": func(t *rapid.T) {
				secret = NewSecret()
				must(0, keys.Stage(secret))
				if rapid.Bool().Draw(t, "a deposed leader stages late") {
					must(0, keys.Stage(NewSecret()))
				}
				adopt(must(keys.CA().RotateSecret(secret)))
			},
			"": func(t *rapid.T) {
				m := keys.Proto()
				if !bytes.Equal(m.GetSecret(), secret) || !keys.EnforcesAuth() || !keys.Succeeds(first) ||
					len(m.GetStagedSecrets()) > maxStaged || uint64(len(m.GetRetiredSecrets())) != m.GetAuthority().GetSecretRotations() {
					t.Fatalf("unexpected keys: %v", m)
				}
			},
		})
	})
}

func TestStagedSecretSurvivesPowerCut(t *testing.T) {
	disk := powercut.Enter(t)
	if disk == nil {
		return
	}
	path, secret := filepath.Join(disk.Dir, "data", "keys", "server.json"), NewSecret()
	wantError(t, WriteFile(path, must(NewServerKeys(nil)).Export()), "")
	disk.Cut()
	wantError(t, must(LoadServerKeys(path)).Stage(secret), "")
	disk.Cut()
	keys := must(LoadServerKeys(path))
	wantError(t, keys.Stage(secret[1:]), "has 32 bytes")
	wantError(t, keys.Adopt(must(keys.CA().RotateSecret(secret))), "")
	disk.Cut()
	if !bytes.Equal(must(LoadServerKeys(path)).Proto().GetSecret(), secret) {
		t.Error("the rotated secret was lost")
	}
}
