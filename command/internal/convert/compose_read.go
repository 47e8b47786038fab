package convert

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/loader"
	composetemplate "github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	ctyjson "github.com/zclconf/go-cty/cty/json"
)

var (
	// versionKey is obsolete, and the loader would log a warning about it.
	versionKey = regexp.MustCompile(`(?m)^version\s*:[^\n&]*$`)
	// plainReference matches $$ and the variables that have no default.
	plainReference = regexp.MustCompile(`\$\$|\$\{(\w+)\}|\$([A-Za-z_]\w*)`)
)

// loadCompose loads a Compose file as docker compose config does. It also returns the variables
// that are used but not set.
func loadCompose(ctx context.Context, src []byte, opts Options) (project *types.Project, unset []string, err error) {
	defer func() {
		if p := recover(); p != nil { // the loader asserts types before it validates them
			err = fmt.Errorf("invalid Compose file: %v", p)
		}
	}()
	dir, err := filepath.Abs(opts.Dir)
	if err != nil {
		return nil, nil, err
	}
	env := types.NewMapping(opts.Environ)
	for _, f := range opts.VarFiles {
		values, err := dotenv.UnmarshalBytesWithLookup(bytes.TrimPrefix(f.Data, bom), env.Resolve)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", f.Name, err)
		}
		maps.Copy(env, values)
	}
	maps.Copy(env, opts.Variables)
	if info, err := os.Stat(filepath.Join(dir, ".env")); err == nil && info.Mode().IsRegular() && opts.Dir != "" {
		fromFile, err := dotenv.GetEnvFromFile(env, []string{filepath.Join(dir, ".env")})
		if err != nil {
			return nil, nil, err
		}
		env.Merge(fromFile)
	}
	missing := map[string]bool{}
	details := types.ConfigDetails{WorkingDir: dir, Environment: env, ConfigFiles: []types.ConfigFile{
		{Filename: filepath.Join(dir, filepath.Base(opts.Filename)), Content: versionKey.ReplaceAll(src, nil)},
	}}
	project, err = loader.LoadWithContext(ctx, details, loader.WithDiscardEnvFiles, func(o *loader.Options) {
		name := env["COMPOSE_PROJECT_NAME"]
		o.SetProjectName(cmp.Or(name, loader.NormalizeProjectName(filepath.Base(dir)), "app"), name != "")
		o.Profiles = strings.FieldsFunc(env["COMPOSE_PROFILES"], func(r rune) bool { return r == ',' })
		o.ResourceLoaders = []loader.ResourceLoader{refuseRemote{}}
		o.Interpolate.Substitute = func(text string, lookup composetemplate.Mapping) (string, error) {
			return composetemplate.Substitute(blankUnset(text, lookup, missing), lookup)
		}
	})
	return project, slices.Sorted(maps.Keys(missing)), err
}

// blankUnset removes the references to unset variables from text and records their names. The
// loader would remove them too, but only log it.
func blankUnset(text string, lookup composetemplate.Mapping, missing map[string]bool) string {
	return plainReference.ReplaceAllStringFunc(text, func(reference string) string {
		name := strings.Trim(reference, "${}")
		if _, set := lookup(name); set || name == "" {
			return reference
		}
		missing[name] = true
		return ""
	})
}

// refuseRemote rejects include and extends references to other hosts. Without it, the loader
// would report them as missing local files.
type refuseRemote struct{}

func (refuseRemote) Accept(path string) bool {
	return strings.Contains(path, "://") || strings.HasPrefix(path, "git@")
}

func (refuseRemote) Load(_ context.Context, path string) (string, error) {
	return "", fmt.Errorf("remote file %s is not fetched; download it and refer to the local copy", path)
}

func (refuseRemote) Dir(string) string { return "" }

// projectNode returns a project in Compose's canonical long syntax.
func projectNode(project *types.Project) (*node, error) {
	data, err := project.MarshalJSON()
	if err != nil {
		return nil, err
	}
	var value ctyjson.SimpleJSONValue
	if err := value.UnmarshalJSON(data); err != nil {
		return nil, err
	}
	root := &node{}
	root.addValue("", 0, value.Value)
	return root.children[0], nil
}
