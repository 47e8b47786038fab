package compose

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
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
	"go.yaml.in/yaml/v4"

	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

var (
	// versionKey is obsolete, and the loader would log a warning about it.
	versionKey = regexp.MustCompile(`(?m)^version\s*:[^\n&]*$`)
	// plainReference matches $$ and the variables that have no default.
	plainReference = regexp.MustCompile(`\$\$|\$\{(\w+)\}|\$([A-Za-z_]\w*)`)
)

// composeSource is a loaded Compose project.
type composeSource struct {
	project *types.Project
	// document is the main file, for line numbers.
	document *yaml.Node
	// merged holds the names of the override files.
	merged []string
	// listed is set if COMPOSE_FILE selected the files. unread holds its files if it starts with another one.
	listed bool
	unread []string
	// unset holds the variables that are used but not set.
	unset map[string]bool
	// omitted holds the variables that a service lists without a value, and that are not set.
	omitted map[string]bool
	// missingFiles holds the required env files that do not exist, by service.
	missingFiles map[string][]string
}

// loadCompose loads a Compose file as docker compose config does.
func loadCompose(ctx context.Context, src []byte, opts translate.Options) (source *composeSource, err error) {
	defer func() {
		if p := recover(); p != nil { // the loader asserts types before it validates them
			err = fmt.Errorf("invalid Compose file: %v", p)
		}
	}()
	dir, err := filepath.Abs(opts.Dir)
	if err != nil {
		return nil, err
	}
	limits := &composeLimits{env: types.NewMapping(opts.Environ), uploaded: opts.Uploaded, files: map[string]bool{}, expanded: map[string]int{}}
	if err := limits.loadVariables(opts, dir); err != nil {
		return nil, err
	}
	source = &composeSource{unset: map[string]bool{}, omitted: map[string]bool{}, missingFiles: map[string][]string{}}
	if source.document, err = limits.check(src, dir); err != nil {
		return nil, err
	}
	env := limits.env
	details := types.ConfigDetails{WorkingDir: dir, Environment: env, ConfigFiles: []types.ConfigFile{
		{Filename: filepath.Join(dir, filepath.Base(opts.Filename)), Content: versionKey.ReplaceAll(src, nil)},
	}}
	overrides, err := source.overrideFiles(opts, env)
	if err != nil {
		return nil, err
	}
	for _, f := range overrides {
		if len(f.Data) > jobspec.MaxSource {
			return nil, fmt.Errorf("%s: the file is larger than %d MiB", f.Name, jobspec.MaxSource>>20)
		}
		data, err := format.Normalize(f.Data)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name, err)
		}
		if document, err := limits.check(data, dir); err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name, err)
		} else if fields := translate.YAMLFields(document); len(fields) > 1 || len(fields) == 1 && fields["version"][0] == nil {
			source.merged = append(source.merged, f.Name)
			details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: f.Name, Content: versionKey.ReplaceAll(data, nil)})
		}
	}
	var options *loader.Options
	model, err := loader.LoadModelWithContext(ctx, details, func(o *loader.Options) {
		name := env["COMPOSE_PROJECT_NAME"]
		o.SetProjectName(cmp.Or(name, loader.NormalizeProjectName(filepath.Base(dir)), "app"), name != "")
		o.Profiles = strings.FieldsFunc(env["COMPOSE_PROFILES"], func(r rune) bool { return r == ',' })
		o.ResourceLoaders, o.SkipResolveEnvironment, o.SkipResolveLabels = []loader.ResourceLoader{refuseRemote{all: opts.Uploaded != nil}}, true, true
		o.SkipInclude = opts.Uploaded != nil // the loader would read an include's local env files
		o.Interpolate.Substitute = func(text string, lookup composetemplate.Mapping) (string, error) {
			return limits.substitute(text, lookup, source.unset)
		}
		options = o
	})
	if err != nil {
		return nil, format.WithInvisibleCause(err, src)
	}
	if opts.Uploaded != nil && model["include"] != nil {
		return nil, errOtherFile
	}
	if source.project, err = buildProject(model, options, details); err != nil {
		return nil, format.WithInvisibleCause(err, src)
	}
	return source, source.readEnvFiles(limits)
}

// loadVariables adds the variable files, the flags and the project's .env to the environment.
func (l *composeLimits) loadVariables(opts translate.Options, dir string) error {
	for _, f := range opts.VarFiles {
		data, err := format.Normalize(f.Data)
		if err == nil {
			err = l.checkEnv(data)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
		values, err := dotenv.UnmarshalBytesWithLookup(data, l.env.Resolve)
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, format.WithInvisibleCause(err, data))
		}
		maps.Copy(l.env, values)
	}
	maps.Copy(l.env, opts.Variables)
	if opts.Dir == "" {
		return nil
	}
	data, err := l.readEnvFile(filepath.Join(dir, ".env"))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	values, err := dotenv.UnmarshalBytesWithLookup(data, l.env.Resolve)
	if err != nil {
		return fmt.Errorf(".env: %w", format.WithInvisibleCause(err, data))
	}
	l.env.Merge(values)
	return nil
}

// buildProject validates a model. It hides depends_on from the loader, whose search for cycles
// takes exponential time.
func buildProject(model map[string]any, options *loader.Options, details types.ConfigDetails) (*types.Project, error) {
	services, _ := model["services"].(map[string]any)
	dependencies := map[string]types.DependsOnConfig{}
	for name, value := range services {
		if service, _ := value.(map[string]any); service["depends_on"] != nil {
			var config types.DependsOnConfig
			if err := loader.Transform(service["depends_on"], &config); err != nil {
				return nil, err
			}
			dependencies[name] = config
			delete(service, "depends_on")
		}
	}
	project, err := loader.ModelToProject(model, options, details)
	if err != nil {
		return nil, err
	}
	for name, service := range project.Services {
		service.DependsOn = dependencies[name]
		project.Services[name] = service
	}
	done := map[string]bool{}
	for _, name := range translate.SortedKeys(project.Services) {
		if err := checkDependencies(project.Services, []string{name}, done); err != nil {
			return nil, err
		}
	}
	return project, nil
}

// checkDependencies checks that the dependencies of the last service in chain exist and form no cycle.
func checkDependencies(services types.Services, chain []string, done map[string]bool) error {
	name := chain[len(chain)-1]
	for _, other := range translate.SortedKeys(services[name].DependsOn) {
		switch _, active := services[other]; {
		case done[other] || !active && !services[name].DependsOn[other].Required:
		case !active:
			return fmt.Errorf("service %q depends on %q, which is not defined or whose profile is not active", name, other)
		case slices.Contains(chain, other):
			return fmt.Errorf("dependency cycle: %s -> %s", strings.Join(chain[slices.Index(chain, other):], " -> "), other)
		default:
			if err := checkDependencies(services, append(chain, other), done); err != nil {
				return err
			}
		}
	}
	done[name] = true
	return nil
}

// readEnvFiles merges each service's env files into its environment, which takes precedence.
func (s *composeSource) readEnvFiles(limits *composeLimits) error {
	for _, name := range translate.SortedKeys(s.project.Services) {
		service := s.project.Services[name]
		own := service.Environment.Resolve(limits.env.Resolve)
		values, known := types.Mapping{}, limits.env.Clone().Merge(own.ToMapping())
		for _, file := range service.EnvFiles {
			data, err := limits.readEnvFile(file.Path)
			switch {
			case errors.Is(err, os.ErrNotExist) && bool(file.Required):
				s.missingFiles[name] = append(s.missingFiles[name], file.Path)
			case errors.Is(err, os.ErrNotExist):
			case err != nil:
				return err
			case file.Format == "raw":
				maps.Copy(values, parseRawEnv(data))
			default:
				parsed, err := dotenv.UnmarshalBytesWithLookup(data, known.Clone().Merge(values).Resolve)
				if err != nil {
					return fmt.Errorf("%s: %w", file.Path, format.WithInvisibleCause(err, data))
				}
				maps.Copy(values, parsed)
			}
		}
		service.Environment, service.EnvFiles = values.ToMappingWithEquals().OverrideBy(own), nil
		s.project.Services[name] = service
		for key, value := range service.Environment {
			if value == nil {
				s.omitted[key] = true
			}
		}
	}
	return nil
}

// parseRawEnv parses an env file with format: raw, whose values are literal.
func parseRawEnv(data []byte) types.Mapping {
	values := types.Mapping{}
	for line := range strings.SplitSeq(string(data), "\n") {
		if key, value, ok := strings.Cut(strings.TrimLeft(line, " \t"), "="); ok && !strings.HasPrefix(key, "#") {
			values[key] = value
		}
	}
	return values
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
// would report them as missing local files. With all, it also rejects local files.
type refuseRemote struct{ all bool }

var errOtherFile = errors.New("an uploaded file cannot include or extend another file; merge them with docker compose config")

func (r refuseRemote) Accept(path string) bool {
	return r.all || strings.Contains(path, "://") || strings.HasPrefix(path, "git@")
}

func (r refuseRemote) Load(_ context.Context, path string) (string, error) {
	if r.all {
		return "", errOtherFile
	}
	return "", fmt.Errorf("remote file %s is not fetched; download it and refer to the local copy", path)
}

func (refuseRemote) Dir(string) string { return "" }

// tree returns the project in Compose's canonical long syntax.
func (s *composeSource) tree() (*translate.Node, error) {
	data, err := s.project.MarshalJSON()
	if err != nil {
		return nil, err
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return nil, err
	}
	root := &translate.Node{}
	root.AddJSON("", 0, value, s.document)
	return root.Children[0], nil
}
