package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
)

// wholePackage is the journal's entry for a package that has passed.
const wholePackage = "."

// partialMark follows the name of a test that has passed without its parts of the release tier.
const partialMark = " partial"

// journal lists the tests that have passed, in a file for each package. The full and the release tier
// share it, so that the latter runs only what the former has not.
type journal struct {
	// dir is empty if nothing is recorded.
	dir     string
	release bool
}

func (j journal) file(pkg string) string { return filepath.Join(j.dir, url.PathEscape(pkg)) }

func (j journal) passed(pkg string) ([]string, error) {
	if j.dir == "" {
		return nil, nil
	}
	data, err := os.ReadFile(j.file(pkg))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var tests []string
	for line := range strings.Lines(string(data)) {
		// A full disk can truncate the last line to the name of another test.
		line, whole := strings.CutSuffix(line, "\n")
		if test, partial := strings.CutSuffix(line, partialMark); whole && (!partial || !j.release) {
			tests = append(tests, test)
		}
	}
	return tests, err
}

func (j journal) record(pkg, test string, partial bool) error {
	if j.dir == "" {
		return nil
	}
	if err := os.MkdirAll(j.dir, 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(j.file(pkg), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	if partial {
		test += partialMark
	}
	_, err = fmt.Fprintln(f, test)
	return errors.Join(err, f.Close())
}

// reset deletes a package's results, so that all its tests run again.
func (j journal) reset(pkg string) error {
	if j.dir == "" {
		return nil
	}
	return os.RemoveAll(j.file(pkg))
}
