package compose

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	composetemplate "github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// The Compose loader has no limits of its own, and its time or memory grows faster than its input
// for nesting, aliases, port ranges and variables. composeLimits checks these before it runs.
const (
	maxComposeFiles = 64
	maxPorts        = 2*16384 + 1024 // a media server's whole range for both protocols, and some more
	// maxExtended bounds the values in all files times the number of extends keys.
	maxExtended = 1_000_000
	// maxReferences bounds the variable references in one value.
	maxReferences = 256
)

type composeLimits struct {
	size                      translate.YAMLSize
	env                       types.Mapping
	uploaded                  map[string][]byte
	files                     map[string]bool
	ports, extends, documents int
	// expanded holds an upper bound of the length of each variable in the .env files read so far.
	expanded map[string]int
}

// check checks a Compose file and the files that it includes or extends. It returns the first document.
func (l *composeLimits) check(src []byte, dir string) (first *yaml.Node, err error) {
	for decoder := yaml.NewDecoder(bytes.NewReader(src)); ; {
		var doc yaml.Node
		if err := decoder.Decode(&doc); errors.Is(err, io.EOF) {
			return first, nil
		} else if err != nil {
			return nil, translate.YAMLError(err, src)
		}
		if l.documents++; l.documents > maxComposeFiles { // the loader validates the whole project after each
			return nil, fmt.Errorf("the project has more than %d files and YAML documents", maxComposeFiles)
		}
		for _, root := range doc.Content {
			if err := l.size.Measure(root, 0); err != nil {
				return nil, err
			}
			if err := l.checkProject(root, dir); err != nil {
				return nil, err
			}
			first = cmp.Or(first, root)
		}
	}
}

// texts returns the interpolated scalars of a scalar or list.
func (l *composeLimits) texts(n *yaml.Node) (texts []string) {
	for _, item := range translate.YAMLItems(n) {
		if item.Kind == yaml.AliasNode {
			item = item.Alias
		}
		if text, err := l.substitute(item.Value, l.env.Resolve, map[string]bool{}); err == nil && text != "" { // the loader reports errors
			texts = append(texts, text)
		}
	}
	return texts
}

var portRange = regexp.MustCompile(`(\d+)-(\d+)(/\w+)?$`)

// checkProject counts the services and ports of a file, and checks the files that it names.
func (l *composeLimits) checkProject(root *yaml.Node, dir string) error {
	top := translate.YAMLFields(root)
	services := translate.YAMLFields(top["services"][1])
	if len(services) > jobspec.MaxElements {
		return fmt.Errorf("the file has %d services; the limit is %d", len(services), jobspec.MaxElements)
	}
	var files, envFiles []string
	for _, include := range translate.YAMLItems(top["include"][1]) {
		fields := translate.YAMLFields(include)
		files = append(append(files, l.texts(include)...), l.texts(fields["path"][1])...)
		envFiles = append(envFiles, l.texts(fields["env_file"][1])...)
	}
	for _, name := range translate.SortedKeys(services) {
		fields := translate.YAMLFields(services[name][1])
		if extends := fields["extends"][1]; extends != nil {
			l.extends++
			files = append(files, l.texts(translate.YAMLFields(extends)["file"][1])...)
		}
		for _, port := range l.texts(fields["ports"][1]) {
			if m := portRange.FindStringSubmatch(port); m != nil {
				first, _ := strconv.ParseUint(m[1], 10, 16) // the loader reports an invalid number
				last, _ := strconv.ParseUint(m[2], 10, 16)
				l.ports += max(0, int(last)-int(first))
			}
		}
	}
	if l.ports > maxPorts {
		return fmt.Errorf("the port ranges have more than %d ports; use network_mode: host", maxPorts)
	}
	if l.extends*l.size.Values > maxExtended {
		return fmt.Errorf("%d services extend others in files of %d values; flatten them with docker compose config", l.extends, l.size.Values)
	}
	return l.checkFiles(files, envFiles, dir)
}

// checkFiles checks the Compose and .env files that a file in dir names.
func (l *composeLimits) checkFiles(files, envFiles []string, dir string) error {
	resolve := func(file string) string {
		if filepath.IsAbs(file) {
			return file
		}
		return filepath.Join(dir, file)
	}
	for _, file := range files {
		if file = resolve(file); l.files[file] {
			continue
		}
		l.files[file] = true
		src, err := readLimited(l.uploaded, file)
		if err == nil {
			_, err = l.check(src, filepath.Dir(file))
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) { // the loader reports a missing file
			return fmt.Errorf("%s: %w", file, err)
		}
		envFiles = append(envFiles, filepath.Join(filepath.Dir(file), ".env"))
	}
	for _, file := range envFiles {
		if _, err := l.readEnvFile(resolve(file)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// readLimited reads a regular file of at most jobspec.MaxSource bytes. A directory counts as missing.
// uploaded replaces the local files unless it is nil.
func readLimited(uploaded map[string][]byte, file string) ([]byte, error) {
	if data, ok := uploaded[file]; ok {
		return data, nil
	} else if uploaded != nil {
		return nil, os.ErrNotExist
	}
	switch info, err := os.Stat(file); {
	case err != nil || file == os.DevNull:
		return nil, err
	case info.IsDir():
		return nil, os.ErrNotExist
	case !info.Mode().IsRegular() || info.Size() > jobspec.MaxSource:
		return nil, fmt.Errorf("not a regular file of at most %d MiB", jobspec.MaxSource>>20)
	}
	return os.ReadFile(file)
}

// readEnvFile reads a .env file and checks it with checkEnv.
func (l *composeLimits) readEnvFile(file string) ([]byte, error) {
	data, err := readLimited(l.uploaded, file)
	if err == nil {
		data, err = format.Normalize(data)
	}
	if err == nil {
		err = l.checkEnv(data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return data, nil
}

var envToken = regexp.MustCompile(`(?m)^\s*(?:export\s+)?([\w.-]+)\s*[=:]|\$\{?(\w+)`)

// checkEnv bounds the size of a .env file's values, which can refer to each other.
func (l *composeLimits) checkEnv(data []byte) error {
	key, references, offset := "", 0, 0
	for _, m := range envToken.FindAllSubmatchIndex(append(data[:len(data):len(data)], "\nend="...), -1) {
		growth := m[0] - offset
		if offset = m[1]; m[4] >= 0 {
			name := data[m[4]:m[5]]
			growth, references = growth+l.expanded[string(name)]+len(l.env[string(name)]), references+1
		}
		l.expanded[key], l.size.Bytes = min(l.expanded[key]+growth, jobspec.MaxWork), l.size.Bytes+growth
		if l.size.Bytes > jobspec.MaxWork || references > maxReferences {
			return fmt.Errorf("the variables expand to more than %d MiB, or one refers to more than %d others", jobspec.MaxWork>>20, maxReferences)
		}
		if len(l.expanded) > translate.MaxCollection {
			return fmt.Errorf("the env files have more than %d variables", translate.MaxCollection)
		}
		if m[2] >= 0 && m[3] <= len(data) {
			key, references = string(data[m[2]:m[3]]), 0
		}
	}
	return nil
}

// substitute interpolates a value within the limits, and records unset variables in missing.
func (l *composeLimits) substitute(text string, lookup composetemplate.Mapping, missing map[string]bool) (string, error) {
	references := 0
	for _, m := range envToken.FindAllStringSubmatchIndex(text, -1) {
		if m[4] >= 0 && (m[0] == 0 || text[m[0]-1] != '$') {
			value, _ := lookup(text[m[4]:m[5]])
			l.size.Bytes, references = l.size.Bytes+len(value), references+1
		}
	}
	if l.size.Bytes > jobspec.MaxWork || references > maxReferences {
		return "", fmt.Errorf("the variables expand to more than %d MiB, or a value refers to more than %d", jobspec.MaxWork>>20, maxReferences)
	}
	return composetemplate.Substitute(blankUnset(text, lookup, missing), lookup)
}
