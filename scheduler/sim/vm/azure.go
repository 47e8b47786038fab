package vm

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/problem"
)

// resolution is the trace's time resolution in seconds.
const resolution = 300

// ReadFlavors reads flavour definitions, one "vCPU,GB letter" per line.
func ReadFlavors(r io.Reader) (map[string]Room, error) {
	flavors := map[string]Room{}
	err := forEachLine(r, func(line int, first, rest string) error {
		cpu, gb, hasComma := strings.Cut(first, ",")
		n, err := strconv.ParseInt(cpu, 10, 64)
		memory, err2 := strconv.ParseFloat(gb, 64)
		if !hasComma || err != nil || err2 != nil || rest == "" || n < 1 || n > maxCPU || !(memory > 0 && memory <= maxGB) {
			return lineError(line, `invalid flavour %q: expected a line such as "2,3.5 g"`, clip(first+" "+rest))
		}
		flavors[rest] = Room{n, int64(memory * 1024)}
		return nil
	})
	return flavors, err
}

// ReadIntervals reads lifetime bins, one "seconds bin" per line, and returns the midpoint of each
// bin.
func ReadIntervals(r io.Reader) (map[int]int64, error) {
	type span struct{ from, to int64 }
	bins := map[int]span{}
	err := forEachLine(r, func(line int, first, rest string) error {
		seconds, err := strconv.ParseInt(first, 10, 40)
		bin, err2 := strconv.Atoi(rest)
		if err != nil || err2 != nil || seconds < 0 || bin < 0 {
			return lineError(line, `invalid interval %q: expected seconds and a bin, such as "600 2"`, clip(first+" "+rest))
		}
		b, ok := bins[bin]
		if !ok {
			b = span{seconds, seconds}
		}
		bins[bin] = span{min(b.from, seconds), max(b.to, seconds)}
		return nil
	})
	out := map[int]int64{}
	for bin, b := range bins {
		out[bin] = (b.from + b.to + resolution) / 2
	}
	return out, err
}

// ReadArrivals reads VMs and their lifetimes from two aligned files. An arrivals line is "seconds
// g,|,g,g,|": a letter is a flavour, and | ends one tenant's batch. A durations line is "seconds
// U15,|,U14,C46,|": the number is a bin, and C marks a VM that outlives the trace.
func ReadArrivals(arrivals, durations io.Reader, flavors map[string]Room, lifetimes map[int]int64) ([]Machine, error) {
	var vms []Machine
	durationLines := newLineReader(durations)
	next := func() (textLine, bool, error) {
		l, ok, err := durationLines.next()
		if err != nil {
			err = problem.New(problem.Invalid, "durations", "%w", err)
		}
		return l, ok, err
	}
	err := forEachLine(arrivals, func(line int, first, rest string) error {
		at, err := strconv.ParseInt(first, 10, 40)
		if err != nil || at < 0 {
			return lineError(line, "invalid time %q: expected seconds", clip(first))
		}
		duration, ok, err := next()
		if err != nil {
			return err
		}
		bins := strings.Split(duration.rest, ",")
		tokens := strings.Split(rest, ",")
		if !ok || duration.first != first || len(bins) != len(tokens) {
			return lineError(line, "the durations do not match the arrivals: %d entries at %s s, against %d at %s s", len(bins), clip(duration.first), len(tokens), first)
		}
		for k, token := range tokens {
			if token == "|" || token == "" {
				if bins[k] != token {
					return lineError(line, "duration %d is %q, which does not match arrival %q", k+1, clip(bins[k]), token)
				}
				continue
			}
			flavor, ok := flavors[token]
			if !ok {
				return lineError(line, "unknown flavour %q", clip(token))
			}
			m := Machine{Room: flavor, Cells: 1, From: at}
			if m.Until, err = exitTime(at, bins[k], lifetimes); err != nil {
				return lineError(line, "%w", err)
			}
			vms = append(vms, m)
		}
		return nil
	})
	if err == nil {
		if rest, more, err := next(); err != nil {
			return nil, err
		} else if more {
			return nil, problem.New(problem.Invalid, "durations", "the durations at %s s have no arrivals", clip(rest.first))
		}
	}
	if err == nil && len(vms) == 0 {
		return nil, problem.New(problem.Invalid, "line 1", "the file has no VMs")
	}
	slices.SortStableFunc(vms, func(a, b Machine) int { return int(a.From - b.From) })
	return vms, err
}

func exitTime(at int64, token string, lifetimes map[int]int64) (int64, error) {
	if len(token) < 2 || token[0] != 'U' && token[0] != 'C' {
		return 0, fmt.Errorf(`invalid lifetime %q: expected a value such as "U15" or "C46"`, clip(token))
	}
	bin, err := strconv.Atoi(token[1:])
	if err != nil {
		return 0, fmt.Errorf("lifetime %q has no bin number", clip(token))
	}
	if token[0] == 'C' {
		return 0, nil
	}
	life, ok := lifetimes[bin]
	if !ok {
		return 0, fmt.Errorf("unknown bin %d", bin)
	}
	return at + life, nil
}

// textLine is a line split at its first space.
type textLine struct{ first, rest string }

// maxLine is the maximum length of a line in bytes.
const maxLine = 16 << 20

// lineReader reads the non-empty lines of a file.
type lineReader struct {
	in   *bufio.Scanner
	line int // the number of the last line read
}

func newLineReader(r io.Reader) *lineReader {
	in := bufio.NewScanner(r)
	in.Buffer(nil, maxLine)
	return &lineReader{in: in}
}

// next returns the next line, or false at the end of the file or after an error.
func (r *lineReader) next() (textLine, bool, error) {
	// After a read error, Scan still returns the incomplete last line.
	for r.in.Scan() && r.in.Err() == nil {
		r.line++
		if text := strings.TrimSpace(r.in.Text()); text != "" {
			first, rest, _ := strings.Cut(text, " ")
			return textLine{first, strings.TrimSpace(rest)}, true, nil
		}
	}
	if errors.Is(r.in.Err(), bufio.ErrTooLong) {
		return textLine{}, false, lineError(r.line+1, "the line exceeds %d bytes", maxLine)
	}
	return textLine{}, false, r.in.Err()
}

func forEachLine(r io.Reader, fn func(line int, first, rest string) error) error {
	for lines := newLineReader(r); ; {
		l, ok, err := lines.next()
		if err == nil && lines.line == 0 {
			return problem.New(problem.Invalid, "line 1", "the file is empty")
		}
		if !ok {
			return err
		}
		if err := fn(lines.line, l.first, l.rest); err != nil {
			return err
		}
	}
}

func lineError(line int, format string, args ...any) error {
	return problem.New(problem.Invalid, "line "+strconv.Itoa(line), format, args...)
}

// clip truncates input for an error message.
func clip(s string) string { return s[:min(len(s), 40)] }
