package memfd

import (
	"os"
	"os/exec"
	"testing"
)

// The memfd must have no writers left, or executing it fails.
func TestExecutableInMemory(t *testing.T) {
	content, err := os.ReadFile("/bin/true")
	if err != nil {
		t.Fatal(err)
	}
	program, err := Executable("true", string(content))
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	path := Path(program)
	if err := exec.Command(path).Run(); err != nil {
		t.Errorf("%s: %v", path, err)
	}
	if f, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
		defer f.Close()
		if _, err := f.WriteString("x"); err == nil {
			t.Error("the program's memfd is writable")
		}
	}
}
