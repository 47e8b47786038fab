package vm

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func vmKeys(a *cli.App) *cobra.Command {
	return a.Group("key", "Manage saved SSH keys", "A key belongs to a namespace. Name it in berth vm create or set-login with -ssh-key.", vmKeyAdd(a), vmKeyList(a), vmKeyDelete(a))
}

func vmKeyAdd(a *cli.App) *cobra.Command {
	cmd := a.Remote("add NAME [FILE]", "Save a public SSH key", "FILE defaults to your own public key in ~/.ssh.", func(ctx context.Context, c *client.Client, args []string) error {
		if args = append(args, defaultKeyFile(a)); args[1] == "" {
			return problem.New(problem.Invalid, "FILE", "~/.ssh has no default public key").WithRemedy("specify a file, or create a key with ssh-keygen")
		}
		keys, err := readPublicKeys(args[1])
		if err != nil {
			return problem.New(problem.Invalid, "FILE", "%s", problem.From(err).Reason).WithRemedy("use a file such as ~/.ssh/id_ed25519.pub")
		}
		r, err := saveKey(ctx, c, args[0], strings.Join(keys, "\n")) // the server refuses several
		if err != nil {
			return err
		}
		return a.Report(r, "Saved %s as key %s.", args[1], args[0])
	})
	cmd.ValidArgsFunction = cli.CompleteAnyFile
	return a.WithOutput(cmd)
}

func vmKeyList(a *cli.App) *cobra.Command {
	return cli.List(a, "list", "List saved SSH keys", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.Resource, error) {
		return cli.Resources(ctx, c, vmkind.SSHKey.Name)
	}, func(keys []*berthv1.Resource) { PrintKeys(a, keys) })
}

// PrintKeys prints a table of ssh_key resources.
func PrintKeys(a *cli.App, keys []*berthv1.Resource) {
	cli.Table[*berthv1.Resource]{
		Empty:   a.Suggestion(a.Client.Namespace(), "No keys found. Save one with: %s NAME", problem.Command("berth vm key add")),
		Columns: []ui.Column{{Title: "KEY"}, cli.NamespaceColumn, {Title: "TYPE"}, {Title: "COMMENT", Drop: 1, Shrink: 12}},
		Row: func(r *berthv1.Resource) []any {
			row := vmkind.SSHKey.Row(r)
			return []any{r.GetName(), a.NamespaceCell(r.GetNamespace()), row[0], row[1]}
		},
	}.Print(a, keys)
}

func vmKeyDelete(a *cli.App) *cobra.Command {
	cmd := a.Remote("delete NAME", "Delete a saved SSH key", "Also removes the key from the settings of VMs, after asking. To remove a key from a guest, use berth vm set-login -replace-keys.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if err := releaseKey(ctx, a, c, args[0]); err != nil {
				return err
			}
			r, err := deleteKey(ctx, c, args[0])
			if err != nil {
				return err
			}
			return a.Report(r, "Deleted key %s.", args[0])
		})
	return a.WithYes(a.WithOutput(cmd))
}

// releaseKey removes a key from the settings of the VMs that name it.
func releaseKey(ctx context.Context, a *cli.App, c *client.Client, key string) error {
	vms, err := cli.Resources(ctx, c, vmkind.VM.Name)
	vms = slices.DeleteFunc(vms, func(r *berthv1.Resource) bool {
		return r.GetNamespace() != c.Namespace() || !slices.Contains(vmkind.VM.Spec(r).GetSshKeys(), key)
	})
	if err != nil || len(vms) == 0 {
		return err
	}
	var names []string
	for _, r := range vms {
		names = append(names, r.GetName())
	}
	a.Warn([]string{"the guests keep accepting the key until berth vm set-login -replace-keys removes it"})
	if err := a.Confirm("Remove key %s from the settings of %s?", key, strings.Join(names, ", ")); err != nil {
		return err
	}
	for _, r := range vms {
		keys := r.GetSpec().GetFields()["ssh_keys"].GetListValue() // in place, to keep the fields that this binary does not know
		keys.Values = slices.DeleteFunc(keys.Values, func(v *structpb.Value) bool { return v.GetStringValue() == key })
		if len(keys.Values) == 0 {
			delete(r.Spec.Fields, "ssh_keys")
		}
		if _, err := c.Resources.SetResource(ctx, &berthv1.SetResourceRequest{
			Kind: r.GetKind(), Namespace: r.GetNamespace(), Name: r.GetName(), Spec: r.GetSpec(), Check: true, CheckRevision: r.GetSpecRevision(),
		}); err != nil {
			return err
		}
	}
	return nil
}

func savedKey(ctx context.Context, c *client.Client, name string) (string, error) {
	r, err := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: vmkind.SSHKey.Name, Namespace: c.Namespace(), Name: name})
	return strings.TrimSpace(vmkind.SSHKey.Spec(r).GetPublicKey()), err
}

// saveKey creates an ssh_key. It replaces none.
func saveKey(ctx context.Context, c *client.Client, name, key string) (*berthv1.Resource, error) {
	r, err := c.Resources.SetResource(ctx, &berthv1.SetResourceRequest{
		Kind: vmkind.SSHKey.Name, Namespace: c.Namespace(), Name: name, Spec: resource.Encode(&berthv1.SSHKey{PublicKey: key}), Check: true,
	})
	return r.GetResource(), err
}

func deleteKey(ctx context.Context, c *client.Client, name string) (*berthv1.DeleteResourceResponse, error) {
	return c.Resources.DeleteResource(ctx, &berthv1.DeleteResourceRequest{Kind: vmkind.SSHKey.Name, Namespace: c.Namespace(), Name: name})
}

// defaultKeyFile returns the first public key among those that ssh offers by default, or "".
func defaultKeyFile(a *cli.App) string {
	home := a.Getenv("HOME")
	for _, name := range []string{"id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk"} {
		file := filepath.Join(home, ".ssh", name+".pub")
		if _, err := os.Stat(file); err == nil && home != "" {
			return file
		}
	}
	return ""
}

// keyIdentity returns a public key without its comment.
func keyIdentity(key string) string {
	fields := strings.Fields(key)
	return strings.Join(fields[:min(2, len(fields))], " ")
}

// keyFlags select the SSH keys of a new VM.
type keyFlags struct {
	names, files []string
	none         bool
	// lines are the keys of the files, and created the names of those that save has added.
	lines, created []string
}

func (f *keyFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.names, "ssh-key", nil, "`name` of a saved key to authorize; repeatable")
	cmd.Flags().StringArrayVar(&f.files, "ssh-key-file", nil, "`file` with public keys to save and authorize; repeatable (default: your own key in ~/.ssh)")
	cmd.Flags().BoolVar(&f.none, "no-ssh-key", false, "authorize no key")
}

// useAccountKeys selects the SSH keys of the caller's user, if no flag and no file in ~/.ssh selects one.
func useAccountKeys(ctx context.Context, a *cli.App, f *keyFlags) {
	if f.none || len(f.names)+len(f.files) > 0 || defaultKeyFile(a) != "" {
		return
	}
	c, err := a.API()
	if err != nil {
		return // the next call reports it
	}
	caller, _ := c.Auth.GetCaller(ctx, &berthv1.GetCallerRequest{})
	if f.lines = slices.Concat(caller.GetUser().GetSshKeys(), caller.GetUser().GetDirectorySshKeys()); len(f.lines) > 0 {
		a.Note("Using the SSH keys of user %s.", caller.GetUser().GetName())
	}
}

// readKeys reads the key files. If no flag is set, it uses the user's default key, which must exist if needed is set.
func readKeys(a *cli.App, f *keyFlags, needed bool) error {
	switch given, own := len(f.names)+len(f.files) > 0, defaultKeyFile(a); {
	case given && f.none:
		return problem.New(problem.Invalid, "-no-ssh-key", "the flag excludes -ssh-key and -ssh-key-file")
	case given || f.none || len(f.lines) > 0:
	case own != "":
		f.files = []string{own}
		a.Note("Using your SSH key %s.", own)
	case needed:
		return problem.New(problem.Invalid, "", "~/.ssh has no default public key, so you could not log in to the VM").
			WithRemedy("create a key with ssh-keygen, or add -ssh-key, -ssh-key-file or -no-ssh-key")
	}
	for _, file := range f.files {
		keys, err := readPublicKeys(file)
		if err != nil {
			return err
		}
		f.lines = append(f.lines, keys...)
	}
	return nil
}

// save returns the names of all selected keys. It saves those of the files that the namespace lacks.
func (f *keyFlags) save(ctx context.Context, c *client.Client) ([]string, error) {
	if len(f.lines) == 0 {
		return f.names, nil
	}
	all, err := cli.Resources(ctx, c, vmkind.SSHKey.Name)
	if err != nil {
		return nil, err
	}
	saved, names := map[string]string{}, slices.Clone(f.names)
	for _, r := range all {
		saved[keyIdentity(vmkind.SSHKey.Spec(r).GetPublicKey())] = r.GetName()
	}
	for _, key := range f.lines {
		id := keyIdentity(key)
		if saved[id] == "" {
			sum := sha256.Sum256([]byte(id))
			saved[id] = fmt.Sprintf("key-%x", sum[:6])
			if _, err := saveKey(ctx, c, saved[id], key); err == nil {
				f.created = append(f.created, saved[id])
			} else if stored, _ := savedKey(ctx, c, saved[id]); keyIdentity(stored) != id { // otherwise a concurrent command has saved it
				return nil, err
			}
		}
		if !slices.Contains(names, saved[id]) {
			names = append(names, saved[id])
		}
	}
	return names, nil
}

// discard deletes the keys that save has added. The servers keep a key that a VM names.
func (f *keyFlags) discard(ctx context.Context, c *client.Client) {
	for _, name := range f.created {
		_, _ = deleteKey(ctx, c, name)
	}
}
