package ui

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// YAMLWriter converts JSON to YAML. A write that is a whole JSON object or array becomes a YAML
// document with the keys in the same order. Other writes pass through unchanged.
type YAMLWriter struct {
	W         io.Writer
	documents int
}

func (w *YAMLWriter) Write(p []byte) (int, error) {
	if len(p) == 0 || p[0] != '{' && p[0] != '[' || !json.Valid(p) {
		return w.W.Write(p)
	}
	decoder := json.NewDecoder(bytes.NewReader(p))
	decoder.UseNumber()
	lines, _, err := yamlLines(decoder)
	if err != nil {
		return 0, err
	}
	text := strings.Join(lines, "\n") + "\n"
	if w.documents++; w.documents > 1 {
		text = "---\n" + text
	}
	if _, err := io.WriteString(w.W, text); err != nil {
		return 0, err
	}
	return len(p), nil
}

// yamlLines converts the next JSON value, and reports whether it is a non-empty object or array.
func yamlLines(d *json.Decoder) (lines []string, block bool, err error) {
	token, err := d.Token()
	if err != nil {
		return nil, false, err
	}
	open, nested := token.(json.Delim)
	if !nested {
		return []string{yamlScalar(token)}, false, nil
	}
	for d.More() {
		lead := "-"
		if open == '{' {
			key, err := d.Token()
			if err != nil {
				return nil, false, err
			}
			lead = yamlScalar(key) + ":"
		}
		value, block, err := yamlLines(d)
		if err != nil {
			return nil, false, err
		}
		if !block || open == '[' {
			lead, value = lead+" "+value[0], value[1:]
		}
		lines = append(lines, lead)
		for _, line := range value {
			lines = append(lines, "  "+line)
		}
	}
	end, err := d.Token()
	if len(lines) == 0 {
		return []string{fmt.Sprint(open) + fmt.Sprint(end)}, false, err
	}
	return lines, true, err
}

var (
	plainYAML = regexp.MustCompile(`^[A-Za-z_/]([\w./ -]*[\w./-])?$`)
	// yamlKeyword matches the words that YAML 1.1 or 1.2 does not read as strings.
	yamlKeyword = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|true|false|null|_[\d_.]*)$`)
)

// yamlScalar quotes every string that any YAML version might read differently.
func yamlScalar(token json.Token) string {
	switch v := token.(type) {
	case nil:
		return "null"
	case string:
		if plainYAML.MatchString(v) && !yamlKeyword.MatchString(v) {
			return v
		}
		return strconv.Quote(v) // YAML has all of Go's escapes
	}
	return fmt.Sprint(token)
}
