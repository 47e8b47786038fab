package image

import (
	"archive/tar"
	"bytes"
	"strings"
	"testing"
	"text/template"
)

// The descriptors come from the driver's own template, so that the two cannot drift apart.
func TestExportedNames(t *testing.T) {
	ovf := template.Must(template.New("machine.ovf.tmpl").Funcs(template.FuncMap{
		"xml": template.HTMLEscapeString, "add": func(a, b int) int { return a + b },
	}).ParseFiles("../../../drivers/qemu/machine.ovf.tmpl"))
	for _, c := range []struct{ disks, label, want string }{
		{"root data logs", "Disk ", "data logs"},
		{"root data", "Hard disk ", ""},
		{"root", "Disk ", ""},
		{"data root", "Disk ", ""},
		{"root data data", "Disk ", ""},
		{"root data ../logs", "Disk ", ""},
	} {
		var disks []map[string]any
		for name := range strings.FieldsSeq(c.disks) {
			disks = append(disks, map[string]any{"Name": name, "File": name + ".vmdk", "Size": 1, "Bytes": 1})
		}
		var text, ova bytes.Buffer
		if err := ovf.Execute(&text, map[string]any{"Name": "db", "Arch": "amd64", "VCPUs": 1, "MemoryMiB": 1, "Disks": disks}); err != nil {
			t.Fatal(err)
		}
		descriptor, w := strings.ReplaceAll(text.String(), ">Disk ", ">"+c.label), tar.NewWriter(&ova)
		if err := w.WriteHeader(&tar.Header{Name: "db.ovf", Size: int64(len(descriptor))}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(descriptor)); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(exportedNames(&ova), " "); got != c.want {
			t.Errorf("%q labelled %q: got %q, want %q", c.disks, c.label, got, c.want)
		}
	}
}
