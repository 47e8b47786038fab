package vmdef

import (
	"encoding/xml"
	"errors"
	"io"
	"iter"
	"strings"

	"github.com/berthd/berth/internal/lib/textenc"
)

// Decode converts text to UTF-8 with Unix line ends.
func Decode(data []byte) (string, error) {
	if len(data) > MaxBytes {
		return "", invalid("the definition is larger than %d MiB", MaxBytes>>20)
	}
	text, err := textenc.DecodeDeclared(data)
	if err != nil {
		return "", invalid("%s", err)
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimRight(string(text), "\x00\x1a")), nil
}

// node is an XML element. Its names are in lower case and have no namespace. A nil node is an empty one.
type node struct {
	name     string
	attrs    map[string]string
	text     string
	children []*node
}

const maxDepth = 64

func parseXML(data []byte) (*node, error) {
	text, err := Decode(data)
	if err != nil {
		return nil, err
	}
	d := xml.NewDecoder(strings.NewReader(strings.TrimSpace(text)))
	d.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // Decode has applied the declaration
	for {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return nil, invalid("the file has no XML element")
		}
		var root *node
		if start, ok := token.(xml.StartElement); ok {
			root, err = readElement(d, start, 0)
		}
		if err != nil {
			return nil, invalid("invalid XML: %s", err)
		} else if root != nil {
			return root, nil
		}
	}
}

func readElement(d *xml.Decoder, start xml.StartElement, depth int) (*node, error) {
	if depth > maxDepth {
		return nil, errors.New("the elements are nested too deeply")
	}
	n := &node{name: strings.ToLower(start.Name.Local), attrs: map[string]string{}}
	for _, a := range start.Attr {
		if a.Name.Space != "xmlns" {
			n.attrs[strings.ToLower(a.Name.Local)] = strings.TrimSpace(a.Value)
		}
	}
	if n.name == "section" || n.name == "content" { // OVF 0.9 and oVirt write <Section xsi:type="ovf:DiskSection_Type">
		kind := strings.ToLower(n.attrs["type"])
		n.name = strings.TrimSuffix(kind[strings.LastIndex(kind, ":")+1:], "_type")
	}
	var text strings.Builder
	for {
		token, err := d.Token()
		if err != nil {
			return nil, err
		}
		switch t := token.(type) {
		case xml.CharData:
			text.Write(t)
		case xml.EndElement:
			n.text = strings.TrimSpace(text.String())
			return n, nil
		case xml.StartElement:
			child, err := readElement(d, t, depth+1)
			if err != nil {
				return nil, err
			}
			n.children = append(n.children, child)
		}
	}
}

// all yields the children with a name, or all children if it is empty.
func (n *node) all(name string) iter.Seq[*node] {
	return func(yield func(*node) bool) {
		if n == nil {
			return
		}
		for _, c := range n.children {
			if (name == "" || c.name == name) && !yield(c) {
				return
			}
		}
	}
}

// at returns the first descendant on a path of names, or nil.
func (n *node) at(path ...string) *node {
	if len(path) == 0 {
		return n
	}
	for c := range n.all(path[0]) {
		return c.at(path[1:]...)
	}
	return nil
}

// value returns the text of a descendant.
func (n *node) value(path ...string) string {
	if n = n.at(path...); n == nil {
		return ""
	}
	return n.text
}

func (n *node) attr(name string) string {
	if n == nil {
		return ""
	}
	return n.attrs[name]
}

// keyword is attr in lower case.
func (n *node) keyword(name string) string { return strings.ToLower(n.attr(name)) }
