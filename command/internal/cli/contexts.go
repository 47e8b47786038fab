package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

// A context is a named login. The context "default" is the file login.json. The others are the files
// NAME.json in the directory login.d, where the file "current" names the one in use.

// DefaultContext is the context in use until another is selected.
const DefaultContext = "default"

const (
	currentFile    = "current"
	maxContextName = 64
)

// connectionVariables describe one cluster, so -context overrides them.
var connectionVariables = []string{"BERTH_ADDR", "BERTH_TOKEN", "BERTH_CACERT", "BERTH_CLIENT_CERT", "BERTH_CLIENT_KEY", "BERTH_TLS_SERVER_NAME"}

// environment returns getenv with the effect of -context.
func (f *connectionFlags) environment(getenv func(string) string) func(string) string {
	return func(name string) string {
		switch selected := cmp.Or(f.Pinned, f.Context); {
		case selected == "":
		case name == Environment["context"]:
			return selected
		case !f.Saving && slices.Contains(connectionVariables, name):
			return ""
		}
		return getenv(name)
	}
}

// CheckContextName returns an error unless name can be the name of a context.
func CheckContextName(name string) error {
	invalid := func(c rune) bool {
		return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || c == '.')
	}
	if name == "" || len(name) > maxContextName || name[0] == '.' || name[0] == '-' || strings.ContainsFunc(name, invalid) {
		return problem.New(problem.Invalid, "context", "invalid context name %.80q", name).
			WithRemedy("use up to %d letters, digits, dots, hyphens and underscores", maxContextName)
	}
	return nil
}

// UnknownContext returns the error for a context without a login.
func UnknownContext(name string) error {
	return problem.New(problem.NotFound, "context", "context %q not found", name).
		WithRemedy("list the contexts with berth context list, or create it with berth login -context %s -addr ADDRESS", name)
}

func contextDir(getenv func(string) string) string {
	if path := defaultLoginPath(getenv); path != "" {
		return strings.TrimSuffix(path, ".json") + ".d"
	}
	return ""
}

// ContextPath returns the file of a context's login, or "" if there can be none.
func ContextPath(getenv func(string) string, name string) string {
	switch dir := contextDir(getenv); {
	case name == DefaultContext:
		return defaultLoginPath(getenv)
	case dir == "" || CheckContextName(name) != nil:
		return ""
	default:
		return filepath.Join(dir, name+".json")
	}
}

// CurrentContext returns the context that the flag, the environment or `berth context use` selects.
func CurrentContext(getenv func(string) string) string {
	return cmp.Or(getenv(Environment["context"]), SavedContext(getenv))
}

// SavedContext returns the context that `berth context use` has selected.
func SavedContext(getenv func(string) string) string {
	var name []byte
	if dir := contextDir(getenv); dir != "" {
		name, _ = os.ReadFile(filepath.Join(dir, currentFile)) // most users have none
	}
	return cmp.Or(strings.TrimSpace(string(name)), DefaultContext)
}

// SaveContext selects a context for later invocations.
func SaveContext(getenv func(string) string, name string) error {
	dir := contextDir(getenv)
	if dir == "" {
		return problem.New(problem.Invalid, "", "cannot save the current context: there is no home directory").WithRemedy("set HOME or BERTH_LOGIN_FILE")
	}
	err := atomicfile.MkdirAll(dir, 0o700)
	if err == nil {
		err = atomicfile.Write(filepath.Join(dir, currentFile), []byte(name+"\n"), 0o600, atomicfile.SyncDir)
	}
	if err != nil {
		return fmt.Errorf("saving the current context: %w", err)
	}
	return nil
}

// Contexts returns the sorted names of the contexts that have a login.
func Contexts(getenv func(string) string) (names []string) {
	if info, err := os.Stat(defaultLoginPath(getenv)); err == nil && info.Size() > 0 {
		names = append(names, DefaultContext)
	}
	entries, _ := os.ReadDir(contextDir(getenv)) // most users have none
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), ".json"); ok && name != DefaultContext && CheckContextName(name) == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// SpansContexts reports whether -context is a list, and none of its contexts is in use yet.
func (a *App) SpansContexts() bool {
	return a.Flags.Pinned == "" && strings.ContainsAny(a.Flags.Context, ",*")
}

// SelectedContexts returns the contexts that -context lists, in its order.
func (a *App) SelectedContexts() ([]string, error) {
	f, all := &a.Flags, Contexts(a.Getenv)
	if f.Address+f.Token+f.CACert+f.cert+f.key+f.serverName != "" {
		return nil, problem.New(problem.Invalid, "-context", "several contexts cannot share -addr, -token or the TLS flags").WithRemedy("remove those flags")
	}
	if f.Context == "*" {
		if len(all) == 0 {
			return nil, problem.New(problem.NotFound, "-context", "there are no contexts").WithRemedy("create one with berth login -context NAME -addr ADDRESS")
		}
		return all, nil
	}
	names := strings.Split(f.Context, ",")
	for i, name := range names {
		if err := CheckContextName(name); err != nil {
			return nil, err
		} else if !slices.Contains(all, name) {
			return nil, UnknownContext(name)
		} else if slices.Contains(names[:i], name) {
			return nil, problem.New(problem.Invalid, "-context", "context %q is listed twice", name)
		}
	}
	return names, nil
}

// Pin makes the following calls use a context.
func (a *App) Pin(name string) {
	a.Close()
	a.Client, a.Flags.Pinned = nil, name
}

// Fork returns the state for another run of the same command line, in one context and with its own output.
func (a *App) Fork(name string, out, errors io.Writer) *App {
	streams := a.Streams
	streams.In, streams.Out, streams.Err = strings.NewReader(""), out, errors
	fork := New(streams)
	fork.Term, fork.Version, fork.Flags.Pinned, fork.Capture = a.Term, a.Version, name, &Capture{}
	return fork
}
