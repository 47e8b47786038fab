package interactive

import (
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/git-pkgs/gitignore"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/filecopy"
	"github.com/berthd/berth/problem"
)

// The limits of -upload. They catch a data set or a home directory before a GPU waits for it.
const (
	maxUploadBytes = 1 << 30
	maxUploadFiles = 100_000
)

// workingDirectory returns the entries of a directory that git does not ignore. The rules of the repository's
// parent directories apply too, unless they exclude dir itself.
func workingDirectory(dir string) filecopy.Source {
	rules, prefix := repositoryRules(dir)
	if prefix != "" && rules.MatchPath(prefix, true) {
		rules, prefix = gitignore.New(dir), ""
	}
	return filecopy.Source{Path: dir + "/.", Skip: func(name string, isDir bool) bool {
		inRepository := path.Join(prefix, name)
		if path.Base(name) == ".git" || rules.MatchPath(inRepository, isDir) {
			return true
		}
		if isDir {
			rules.AddFromFile(filepath.Join(dir, name, ".gitignore"), inRepository)
		}
		return false
	}}
}

// repositoryRules returns the rules that apply to dir, and its path in its repository, if it has one.
func repositoryRules(dir string) (rules *gitignore.Matcher, prefix string) {
	root := dir
	for {
		if _, err := os.Lstat(filepath.Join(root, ".git")); err == nil {
			break
		} else if root == filepath.Dir(root) {
			return gitignore.New(dir), ""
		}
		root = filepath.Dir(root)
	}
	rules = gitignore.New(root)
	for name := range strings.FieldsFuncSeq(strings.TrimPrefix(dir, root), func(r rune) bool { return r == '/' }) {
		prefix = path.Join(prefix, name)
		rules.AddFromFile(filepath.Join(root, prefix, ".gitignore"), prefix)
	}
	return rules, prefix
}

func uploadSource() (filecopy.Source, error) {
	dir, err := os.Getwd()
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return filecopy.Source{}, problem.New(problem.Invalid, "-upload", "%w", err)
	}
	return workingDirectory(dir), nil
}

// checkUpload returns an error if the working directory is too large for -upload or for the session's disk.
func checkUpload(diskBytes uint64) error {
	source, err := uploadSource()
	if err != nil {
		return err
	}
	const remedy = "list large files in .gitignore, and keep data on a volume"
	var files, size uint64
	return source.Walk(func(name string, info fs.FileInfo) error {
		if files++; info.Mode().IsRegular() {
			size += uint64(info.Size())
		}
		switch limit := min(maxUploadBytes, diskBytes); {
		case size > limit:
			return problem.New(problem.Invalid, "-upload", "the working directory exceeds %s at %q", bytesize.Format(limit), name).WithRemedy(remedy)
		case files > maxUploadFiles:
			return problem.New(problem.Invalid, "-upload", "the working directory exceeds %d files at %q", maxUploadFiles, name).WithRemedy(remedy)
		}
		return nil
	})
}

func (s *session) upload(ctx context.Context) error {
	source, err := uploadSource()
	if err != nil {
		return err
	}
	s.Note("Uploading the working directory to %s.", workDir)
	return s.task().CopyTo(ctx, source, workDir, func(warning string) { s.Warn([]string{warning}) })
}
