package ui

import (
	"bytes"
	"encoding/json"
	"io"

	"go.yaml.in/yaml/v4"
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
	node, err := yamlNode(decoder)
	if err != nil {
		return 0, err
	}
	w.documents++
	text, err := yaml.Dump(node, yaml.WithIndent(2), yaml.WithCompactSeqIndent(false), yaml.WithLineWidth(-1), yaml.WithExplicitStart(w.documents > 1))
	if err != nil {
		return 0, err
	}
	if _, err := w.W.Write(text); err != nil {
		return 0, err
	}
	return len(p), nil
}

// yamlNode reads the next JSON value. Unlike a Go map, a node keeps the order of keys.
func yamlNode(d *json.Decoder) (*yaml.Node, error) {
	token, err := d.Token()
	if err != nil {
		return nil, err
	}
	n := &yaml.Node{Kind: yaml.SequenceNode}
	switch token := token.(type) {
	case json.Delim:
		if token == '{' {
			n.Kind = yaml.MappingNode
		}
	case json.Number:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: token.String()}, nil
	default:
		if token == "=" { // the library does not quote it, but YAML 1.1 readers such as PyYAML refuse it without quotes
			return &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: "="}, nil
		}
		return n, n.Encode(token)
	}
	for d.More() {
		child, err := yamlNode(d)
		if err != nil {
			return nil, err
		}
		n.Content = append(n.Content, child)
	}
	_, err = d.Token()
	return n, err
}
