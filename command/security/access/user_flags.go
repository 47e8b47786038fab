package access

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/smallfile"
	"github.com/berthd/berth/internal/lib/textenc"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// userFlags set the fields of a user.
type userFlags struct {
	displayName, unix       string
	roles, groups, keyFiles []string
}

func (f *userFlags) registerName(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.displayName, "display-name", "", "the user's full `name`")
}

func (f *userFlags) registerKeys(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.keyFiles, "ssh-key-file", nil, "`file` with public SSH keys; repeatable")
}

func (f *userFlags) register(cmd *cobra.Command) {
	f.registerName(cmd)
	cmd.Flags().StringSliceVar(&f.roles, "role", nil, "`role` or policy, such as operator or developer:NAMESPACE; repeatable")
	cmd.Flags().StringArrayVar(&f.groups, "group", nil, "`group` of a local user; repeatable")
	cmd.Flags().StringVar(&f.unix, "unix", "", "Unix identity of the user's jobs, as `UID:GID[,GID...][:HOME]`; further GIDs are supplementary groups")
}

// changes returns the fields of the flags that were given.
func (f *userFlags) changes(a *app, cmd *cobra.Command) (q *berthv1.UpdateUserRequest, err error) {
	q, given := &berthv1.UpdateUserRequest{}, cmd.Flags().Changed
	if given("role") && a.Flags.Namespace != "" {
		return nil, problem.New(problem.Invalid, "-namespace", "this flag does not limit a role").WithRemedy("use -role ROLE:%s", a.Flags.Namespace)
	}
	if given("display-name") {
		q.DisplayName = &f.displayName
	}
	if given("role") {
		q.Policies = &berthv1.UserValues{Values: nonEmpty(f.roles)}
	}
	if given("group") {
		q.Groups = &berthv1.UserValues{Values: nonEmpty(f.groups)}
	}
	if given("unix") {
		if q.Unix, err = parseUnix(f.unix); err != nil {
			return nil, err
		}
	}
	if given("ssh-key-file") {
		q.SshKeys, err = readKeyFiles(nonEmpty(f.keyFiles))
	}
	return q, err
}

func nonEmpty(values []string) []string {
	return slices.DeleteFunc(values, func(v string) bool { return v == "" })
}

// parseUnix returns the zero identity, which removes the user's, for empty text.
func parseUnix(text string) (*berthv1.UnixIdentity, error) {
	if text == "" {
		return &berthv1.UnixIdentity{}, nil
	}
	user, rest, _ := strings.Cut(text, ":")
	groups, home, _ := strings.Cut(rest, ":")
	var ids []uint32
	for _, number := range append([]string{user}, strings.Split(groups, ",")...) {
		id, err := strconv.ParseUint(number, 10, 32)
		if err != nil || id == 0 {
			return nil, problem.New(problem.Invalid, "-unix", "invalid Unix identity %q", text).
				WithRemedy("use UID:GID with numbers other than 0, such as 1001:1001 or 1001:1001,2000:/home/alice")
		}
		ids = append(ids, uint32(id))
	}
	return &berthv1.UnixIdentity{Uid: ids[0], Gid: ids[1], Groups: ids[2:], Home: home}, nil
}

// formatUnix is the inverse of parseUnix.
func formatUnix(id *berthv1.UnixIdentity) string {
	text := fmt.Sprintf("%d:%d", id.GetUid(), id.GetGid())
	for _, gid := range id.GetGroups() {
		text += fmt.Sprint(",", gid)
	}
	return strings.TrimSuffix(text+":"+id.GetHome(), ":")
}

func readKeyFiles(files []string) (*berthv1.UserValues, error) {
	keys := &berthv1.UserValues{}
	for _, file := range files {
		text, err := smallfile.Read(file, smallfile.MaxText)
		if err == nil {
			text, err = textenc.Decode(text)
		}
		if err != nil {
			return nil, problem.New(problem.Invalid, "-ssh-key-file", "cannot read %s: %w", file, ui.PathCause(err))
		}
		before := len(keys.Values)
		for line := range strings.Lines(string(text)) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				keys.Values = append(keys.Values, line)
			}
		}
		if len(keys.Values) == before || strings.Contains(string(text), "PRIVATE KEY") { // it must not reach the server
			return nil, problem.New(problem.Invalid, "-ssh-key-file", "%s is not a list of public keys", file).WithRemedy("use a file such as ~/.ssh/id_ed25519.pub")
		}
	}
	return keys, nil
}
