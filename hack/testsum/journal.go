package main

import (
	"bytes"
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

// journal is a directory with a file for each package, which lists the tests that have passed.
// The empty journal records nothing.
type journal string

func (j journal) file(pkg string) string { return filepath.Join(string(j), url.PathEscape(pkg)) }

func (j journal) passed(pkg string) ([]string, error) {
	if j == "" {
		return nil, nil
	}
	data, err := os.ReadFile(j.file(pkg))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	// A full disk can truncate the last line to the name of another test.
	return strings.Fields(string(data[:bytes.LastIndexByte(data, '\n')+1])), err
}

func (j journal) record(pkg, test string) error {
	if j == "" {
		return nil
	}
	if err := os.MkdirAll(string(j), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(j.file(pkg), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, test)
	return errors.Join(err, f.Close())
}

// reset deletes a package's results, so that all its tests run again.
func (j journal) reset(pkg string) error {
	if j == "" {
		return nil
	}
	return os.RemoveAll(j.file(pkg))
}
