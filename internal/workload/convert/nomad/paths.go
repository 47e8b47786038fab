package nomad

import (
	"regexp"
	"slices"
	"strings"

	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// Nomad starts a process next to local, secrets and alloc, whereas Berth starts it in /local.
// A path below ../alloc resolves to /alloc from both / and /local, so it needs no change.
const (
	taskDirName = `(local|secrets|alloc)`
	pathStart   = `(^|[\s"'=:,;<>|&(@` + "`" + `]|(^|\s)-[A-Za-z]|\$\{?PWD\}?/|\$\(pwd\)/)(\./)?`
)

var (
	// relativeCommand matches a program in one of the task's directories.
	relativeCommand = regexp.MustCompile(`^(\.\.?/)?` + taskDirName + `/`)
	// relativePath matches a path that is relative to Nomad's task directory.
	relativePath = regexp.MustCompile(pathStart + taskDirName + `/`)
	// bareDirName matches a word that may be one of the task's directories, or an ordinary value.
	bareDirName = regexp.MustCompile(pathStart + taskDirName + `($|[\s"':,;|&)])`)
)

// keepRelativePaths sets the working directory of an exec task that uses paths relative to Nomad's
// task directory. A word that only may be such a path gets a note.
func (s *nomadScope) keepRelativePaths(b *translate.Block, config *translate.Node, args []string) {
	var env, data []string
	args = slices.Clone(args)
	for i, arg := range args {
		args[i] = s.withKnownValues(arg)
	}
	for _, section := range s.task.Blocks("env") {
		for _, value := range section.Children {
			env = append(env, s.withKnownValues(value.Text()))
		}
	}
	for _, template := range s.task.Blocks("template") {
		data = append(data, template.Peek("data").Text())
	}
	files := s.task.Blocks("template", "artifact")
	bareArgument := slices.ContainsFunc(args, bareDirName.MatchString)
	switch {
	case slices.ContainsFunc(slices.Concat(args, env, data), relativePath.MatchString), bareArgument && len(files) > 0:
		b.SetText("work_dir", "/")
		s.Remark(translate.Step, b, config, `work_dir = "/" keeps paths such as local/file working, but it is read-only; write files to /local`)
		for _, file := range files {
			if destination := file.Peek("destination").Text(); inTaskRoot(destination) {
				s.Remark(translate.Step, b, file, "%s is now below /local; update relative paths that refer to it", destination)
			}
		}
	case bareArgument || slices.ContainsFunc(env, bareDirName.MatchString):
		s.Remark(translate.Step, b, config, "the task starts in /local; if local, secrets or alloc in args or env is a directory, write /local, /secrets or /alloc")
	}
}

// withKnownValues replaces the string variables in text that have a value. Unlike inline, it neither
// requires a value nor records the variable as inlined.
func (s *nomadScope) withKnownValues(text string) string {
	return translate.VariableMark.ReplaceAllStringFunc(text, func(mark string) string {
		v := s.variables[translate.VariableMark.FindStringSubmatch(mark)[1]]
		if v == nil || v.value == cty.NilVal || v.value.IsNull() || v.value.Type() != cty.String || !s.spend(v.value) {
			return mark
		}
		return v.value.AsString()
	})
}

// inTaskRoot reports whether a destination is a literal path outside local, secrets and alloc.
func inTaskRoot(destination string) bool {
	return destination != "" && translate.Absolute(destination) != destination && !relativeCommand.MatchString(strings.TrimSuffix(destination, "/")+"/")
}
