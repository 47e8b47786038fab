package artifact

import (
	"archive/tar"
	"os"
	"strings"
	"testing"
)

func TestImpliedDirectoriesCountAsFiles(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	u := &unpacker{root: root, entries: maxFiles - 6}
	for _, step := range []struct{ name, refusal string }{
		{"a/b/c/f", ""},
		{"a/b/c/g", ""},
		{strings.Repeat("d/", maxTarget), "longer than"},
		{"x/f", "more than"},
	} {
		err := u.add(&tar.Header{Typeflag: tar.TypeReg, Name: step.name}, strings.NewReader(""))
		if (err == nil) != (step.refusal == "") || err != nil && !strings.Contains(err.Error(), step.refusal) {
			t.Errorf("%.20s: got %v, want %q", step.name, err, step.refusal)
		}
	}
	if _, err := root.Lstat("x"); err == nil {
		t.Error("the refused entry's directory exists")
	}
}
