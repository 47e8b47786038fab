package condition

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxCrashes = 4
	// Only the end of the newest files is read.
	maxDumpFiles, maxDumpBytes = 128, 128 << 10
	// sameCrash is the time within which files are taken to be written by one crash.
	sameCrash = 30 * time.Second
)

// dumpPatterns match the kernel logs that pstore, systemd-pstore and kdump save.
var dumpPatterns = []string{
	"sys/fs/pstore/dmesg-*", "var/lib/systemd/pstore/dmesg-*", "var/lib/systemd/pstore/*/dmesg-*", "var/lib/systemd/pstore/*/*/dmesg-*",
	"var/crash/*/dmesg.*", "var/crash/*/vmcore-dmesg.txt",
}

// dump is a saved kernel log, or a part of one.
type dump struct {
	path, text string
	time       time.Time
	// pstore splits a log into parts, each with a header such as "Panic#1 Part2". Part 1 is the end.
	event string
	part  int
}

// findCrashes summarizes the newest dumps. A crash in known keeps its boot ID.
func findCrashes(root, bootID string, known []*berthv1.NodeCrash) (crashes []*berthv1.NodeCrash) {
	for dumps := readDumps(root); len(dumps) > 0 && len(crashes) < maxCrashes; {
		first, parts := dumps[0], []dump{dumps[0]}
		dumps = slices.DeleteFunc(dumps[1:], func(d dump) bool {
			same := d.event != "" && d.event == first.event && path.Dir(d.path) == path.Dir(first.path) && first.time.Sub(d.time) < sameCrash
			if same {
				parts = append(parts, d)
			}
			return same
		})
		slices.SortFunc(parts, func(a, b dump) int { return cmp.Compare(b.part, a.part) })
		var log strings.Builder
		for _, p := range parts {
			log.WriteString(p.text)
		}
		crash := parseCrash(log.String())
		same := func(c *berthv1.NodeCrash) bool {
			return c.GetSignature() == crash.GetSignature() && c.GetTime().AsTime().Sub(first.time).Abs() < sameCrash
		}
		if crash == nil || slices.ContainsFunc(crashes, same) { // pstore saves both an oops and the panic that follows
			continue
		}
		crash.BootId, crash.Time, crash.Path = bootID, timestamppb.New(first.time), cleanLine("/"+parts[len(parts)-1].path)
		if i := slices.IndexFunc(known, same); i >= 0 {
			crash.BootId = known[i].GetBootId()
		}
		crashes = append(crashes, crash)
	}
	return crashes
}

// readDumps returns the readable dumps, newest first.
func readDumps(root string) (dumps []dump) {
	for _, pattern := range dumpPatterns {
		paths, _ := fs.Glob(os.DirFS(root), pattern)
		for _, name := range paths {
			if info, err := os.Lstat(filepath.Join(root, name)); err == nil && info.Mode().IsRegular() && trusted(info) {
				dumps = append(dumps, dump{path: name, time: info.ModTime()})
			}
		}
	}
	slices.SortStableFunc(dumps, func(a, b dump) int { return b.time.Compare(a.time) })
	dumps = dumps[:min(len(dumps), maxDumpFiles)]
	for i := range dumps {
		d := &dumps[i]
		d.text = readTail(filepath.Join(root, d.path))
		header, rest, _ := strings.Cut(d.text, "\n")
		var event string
		if _, err := fmt.Sscanf(header, "%s Part%d", &event, &d.part); err == nil {
			d.event, d.text = event, rest
		}
	}
	return dumps
}

// readTail returns the end of a file, or "" if it cannot be read.
func readTail(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()
	_, _ = file.Seek(-maxDumpBytes, io.SeekEnd) // fails for a shorter file, which is read from its start
	data, _ := io.ReadAll(io.LimitReader(file, maxDumpBytes))
	return string(data)
}

// trusted reports whether root or the agent's user owns a file. Any user may write to /var/crash.
func trusted(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && (stat.Uid == 0 || int(stat.Uid) == os.Geteuid())
}
