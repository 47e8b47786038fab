package nomad

import (
	"cmp"
	"strconv"
	"strings"
)

// translateEnvFile rewrites an env template so that Berth reads the values that Nomad reads. It
// reports false if a value mixes quotes with actions, and so cannot be rewritten.
func translateEnvFile(text, left, right string) (string, bool) {
	left, right = cmp.Or(left, "{{"), cmp.Or(right, "}}")
	var out strings.Builder
	exact := true
	for text != "" {
		line := scanEnvLine(text, left, right)
		switch {
		case line.parts < 2 || line.quote != 0:
			out.WriteString(text[:line.valueEnd])
		case line.computed:
			out.WriteString(text[:line.valueEnd])
			exact = false
		default:
			quoted := strconv.Quote(strings.TrimRight(line.value.String(), " \t") + line.quotedTail)
			out.WriteString(text[:line.valueStart] + strings.ReplaceAll(quoted, left, left+strconv.Quote(left)+right))
		}
		if line.valueStart > 0 && strings.HasPrefix(text[line.valueEnd:], "#") {
			out.WriteByte('\n') // the comment may contain actions, so it gets a line of its own
		}
		out.WriteString(text[line.valueEnd:line.end])
		text = text[line.end:]
	}
	return out.String(), exact
}

// envLine is a line of an env template. valueStart is 0 if the line has no value.
type envLine struct {
	valueStart, valueEnd, end int
	// value is the value without quotes. quotedTail is the whitespace at its end that was quoted.
	value      strings.Builder
	quotedTail string
	// parts counts the quoted and unquoted parts of the value.
	parts int
	// quote is the open quote, or 0. inText is set within an unquoted part.
	quote  byte
	inText bool
	// computed is set if the value contains an action or a variable.
	computed bool
}

func scanEnvLine(text, left, right string) *envLine {
	l := &envLine{valueEnd: -1}
	i := 0
	for i < len(text) && text[i] != '\n' {
		switch c := text[i]; {
		case strings.HasPrefix(text[i:], left):
			i += len(left)
			i += pipelineLength(text[i:], right)
			l.computed = l.computed || l.valueStart > 0 && l.valueEnd < 0
			i += max(0, strings.Index(text[i:], right)+len(right))
			i = min(i, len(text))
			continue
		case l.valueEnd >= 0:
		case c == '#' && l.quote == 0:
			l.valueEnd = i
		case l.valueStart > 0:
			i += l.readValue(text[i:]) - 1
		case c == '=':
			l.valueStart = i + 1
		}
		i++
	}
	if l.valueEnd < 0 {
		l.valueEnd = i
	}
	l.end = min(i+1, len(text))
	return l
}

// readValue reads one character or escape sequence of the value, and returns its length.
func (l *envLine) readValue(text string) int {
	c := text[0]
	l.computed = l.computed || strings.HasPrefix(text, "\ufdd0")
	switch {
	case l.quote != 0 && c == l.quote:
		value := l.value.String()
		l.quote, l.quotedTail = 0, value[len(strings.TrimRight(value, " \t")):]
	case l.quote == 0 && (c == '"' || c == '\''):
		l.quote, l.inText, l.parts = c, false, l.parts+1
	case l.quote == '"' && c == '\\':
		if r, _, tail, err := strconv.UnquoteChar(text, '"'); err == nil {
			l.value.WriteRune(r)
			return len(text) - len(tail)
		}
	case l.quote == 0 && (c == ' ' || c == '\t'):
		if l.parts > 0 {
			l.value.WriteByte(c)
		}
	default:
		if l.quote == 0 && !l.inText {
			l.inText, l.parts, l.quotedTail = true, l.parts+1, ""
		}
		l.value.WriteByte(c)
	}
	return 1
}
