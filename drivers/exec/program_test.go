package exec

import (
	"os"
	osexec "os/exec"
	"testing"
)

// The memfd must have no writers left, or executing it fails.
func TestExecutableInMemory(t *testing.T) {
	content, err := os.ReadFile("/bin/true")
	if err != nil {
		t.Fatal(err)
	}
	path, err := memfdExecutable(content)
	if err != nil {
		t.Fatal(err)
	}
	if err := osexec.Command(path).Run(); err != nil {
		t.Errorf("%s: %v", path, err)
	}
	if f, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
		defer f.Close()
		if _, err := f.WriteString("x"); err == nil {
			t.Error("the program's memfd is writable")
		}
	}
}
