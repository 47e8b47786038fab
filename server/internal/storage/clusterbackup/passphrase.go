package clusterbackup

import (
	"context"
	"maps"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

// generatedVariable, in the namespace "default", exists once the cluster has had a backup target. It holds the generated
// passphrase unless an admin had set one by then.
const generatedVariable = storagekind.ClusterPassphrase + "-generated"

// The items of generatedVariable.
const (
	itemPassphrase = "passphrase"
	// itemRevealed is set once an admin has read the passphrase.
	itemRevealed = "revealed"
	// itemReplaced is set once a backup has the admin's own passphrase. The server keys in earlier ones still need the generated one.
	itemReplaced = "replaced"
)

// generated returns the items of generatedVariable, which may be missing.
func (s *Service) generated(view *state.View) (map[string]string, error) {
	v, err := s.Keyring.Decrypt(view, view.Variable("default", generatedVariable))
	return v.GetItems(), err
}

// setGenerated replaces the items of generatedVariable, unless it has changed since view.
func (s *Service) setGenerated(ctx context.Context, view *state.View, items map[string]string) error {
	v := &berthv1.Variable{Namespace: "default", Name: generatedVariable, Items: items, ModifyTime: timestamppb.Now()}
	return s.Keyring.Write(ctx, v, func(stored *berthv1.Variable) error {
		set := &berthv1.VariableSet{Variable: stored, Check: true, CheckRevision: view.Variable("default", generatedVariable).GetModifyRevision()}
		return controllers.Commit(ctx, s.Proposer, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_VariableSet{VariableSet: set} })
	})
}

// markGenerated sets an item of generatedVariable, and keeps the others.
func (s *Service) markGenerated(ctx context.Context, item string) error {
	view := s.Store.View()
	stored, err := s.generated(view)
	if err != nil || stored[item] != "" {
		return err
	}
	items := map[string]string{item: "true"}
	maps.Copy(items, stored)
	return s.setGenerated(ctx, view, items)
}

// hasOwnPassphrase reports whether an admin has chosen the passphrase of a policy, which may be nil.
func hasOwnPassphrase(view *state.View, policy *berthv1.ClusterBackupPolicy) bool {
	return policy.GetCredentials() != "" || view.Variable("default", storagekind.ClusterPassphrase) != nil
}

// passphrase returns the passphrase of new backups, and the generated one if the repository may still have that.
func (s *Service) passphrase(view *state.View, policy *berthv1.ClusterBackupPolicy) (current, replaced string, _ error) {
	generated, err := s.generated(view)
	if generated[itemReplaced] != "" {
		generated = nil
	}
	if err != nil || generated[itemPassphrase] != "" && !hasOwnPassphrase(view, policy) {
		return generated[itemPassphrase], "", err
	}
	own, err := s.items(view, storagekind.PassphraseOf(policy))
	if err == nil {
		current, err = passphraseIn(storagekind.PassphraseOf(policy), own)
	}
	return current, generated[itemPassphrase], err
}

// Reveal returns the generated passphrase to an admin, even if it has been replaced, and records that.
func (s *Service) Reveal(ctx context.Context) (string, error) {
	if err := s.checkToken(ctx); err != nil {
		return "", err
	}
	if _, err := s.provision(ctx); err != nil { // the target may have just been declared
		return "", err
	}
	view := s.Store.View()
	r, _ := storagekind.ClusterBackupOf(view)
	generated, err := s.generated(view)
	switch passphrase := generated[itemPassphrase]; {
	case err != nil:
		return "", err
	case passphrase == "" && hasOwnPassphrase(view, storagekind.ClusterBackup.Spec(r)):
		return "", problem.New(problem.Conflict, "", "an admin has set the passphrase of the cluster backups, and it cannot be shown").WithRemedy("use the copy outside the cluster")
	case passphrase == "":
		return "", problem.New(problem.NotFound, "", "the cluster has no generated passphrase").
			WithRemedy("declare a backup_target, or set one with berth var put -n default %s passphrase=@FILE", storagekind.ClusterPassphrase)
	default:
		return passphrase, s.markGenerated(ctx, itemRevealed)
	}
}
