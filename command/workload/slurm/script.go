package slurm

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/berthd/berth/internal/lib/textenc"
)

const directivePrefix = "#SBATCH"

// checkScript returns a script without a byte order mark, or the reason why it cannot run.
func checkScript(script []byte) ([]byte, error) {
	script = textenc.TrimBOM(script)
	firstLine, _, _ := bytes.Cut(script, []byte("\n"))
	switch {
	case len(bytes.TrimSpace(script)) == 0:
		return nil, errors.New("the script is empty")
	case bytes.HasPrefix(script, []byte("\xff\xfe")) || bytes.HasPrefix(script, []byte("\xfe\xff")) || bytes.HasPrefix(script, []byte("#\x00!")):
		return nil, errors.New("the script is encoded as UTF-16; save it as UTF-8")
	case bytes.Contains(script, []byte("\r\n")) || bytes.Contains(firstLine, []byte("\r")):
		return nil, errors.New(`the script has DOS or Mac line breaks (\r), which a shell takes as part of each command; save it with Unix line breaks (\n)`)
	case !bytes.HasPrefix(script, []byte("#!")):
		return nil, errors.New("this does not look like a batch script: its first line must start with #! and an interpreter, as in #!/bin/bash")
	case bytes.IndexByte(script, 0) >= 0:
		return nil, errors.New("the script contains a NUL byte")
	}
	return script, nil
}

// applyDirectives applies the #SBATCH lines that precede a script's first command, and warns of the others.
func applyDirectives(script []byte, options []option, warn func(format string, args ...any)) error {
	number, afterCommand := 0, false
	for line := range strings.Lines(string(script)) {
		number++
		trimmed := strings.TrimSpace(line)
		rest, isDirective := strings.CutPrefix(trimmed, directivePrefix)
		switch {
		case !isDirective:
			afterCommand = afterCommand || trimmed != "" && trimmed[0] != '#'
		case afterCommand:
			warn("line %d and later directives are ignored, because they follow a command", number)
			return nil
		case !strings.HasPrefix(line, directivePrefix):
			warn("line %d is ignored, because the directive is indented", number)
		default:
			if err := applyDirective(rest, options); err != nil {
				return fmt.Errorf("line %d: %w", number, err)
			}
		}
	}
	return nil
}

func applyDirective(line string, options []option) error {
	args, err := directiveWords(line)
	if err != nil {
		return err
	}
	rest, err := getopt(options, args, false)
	switch {
	case err != nil || len(rest) == 0:
		return err
	case rest[0] == "hetjob" || rest[0] == "packjob":
		return errors.New("heterogeneous jobs are not supported")
	}
	return fmt.Errorf("%+.80q is not an option; options start with the ASCII character -, and values with spaces need quotes", rest[0])
}

// directiveWords splits a directive at white space. It removes quotes and backslashes, and ends at a # outside them.
func directiveWords(line string) (words []string, _ error) {
	var word strings.Builder
	var quote rune
	escaped, started := false, false
scan:
	for _, r := range line {
		switch {
		case escaped:
			escaped = false
			word.WriteRune(r)
		case r == '\\':
			escaped, started = true, true
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(r)
		case r == '"' || r == '\'':
			quote, started = r, true
		case r == '#':
			break scan
		case !unicode.IsSpace(r):
			started = true
			word.WriteRune(r)
		case started:
			words, started = append(words, word.String()), false
			word.Reset()
		}
	}
	if quote != 0 {
		return nil, fmt.Errorf("unmatched %c", quote)
	}
	if started {
		words = append(words, word.String())
	}
	return words, nil
}
