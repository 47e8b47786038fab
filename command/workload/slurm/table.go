package slurm

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

// field is a column of sacct, sacctmgr or sshare. A negative width aligns it on the left.
type field[T any] struct {
	column[T]
	width int
}

// selectFields returns the fields for names such as "jobid" or "JobName%30".
func selectFields[T any](all []field[T], names []string) (fields []field[T], _ error) {
	for _, item := range names {
		name, width, sized := strings.Cut(strings.TrimSpace(item), "%")
		i := slices.IndexFunc(all, func(f field[T]) bool {
			return name != "" && strings.HasPrefix(strings.ToLower(f.title), strings.ToLower(name))
		})
		n, err := strconv.ParseInt(width, 10, 12)
		if i < 0 || sized && (err != nil || n == 0) {
			return nil, invalid("the field %.40q is not supported", item)
		}
		if fields = append(fields, all[i]); sized {
			fields[len(fields)-1].width = int(n)
		}
	}
	return fields, nil
}

// tableStyle holds the options that select a table's form.
type tableStyle struct{ noHeader, parsable, parsable2 bool }

func (s *tableStyle) options() []option {
	return []option{flag("n,noheader", &s.noHeader), flag("p,parsable", &s.parsable), flag("P,parsable2", &s.parsable2)}
}

func writeTable[T any](w io.Writer, s tableStyle, fields []field[T], items []T) {
	separated := s.parsable || s.parsable2
	write := func(text func(field[T]) string) {
		var line string
		for _, f := range fields {
			if separated {
				line += strings.ReplaceAll(text(f), "|", "_") + "|" // a job's name must not add a field
			} else {
				line += pad(text(f), max(f.width, -f.width), f.width > 0, "+") + " "
			}
		}
		if s.parsable2 {
			line = strings.TrimSuffix(line, "|")
		}
		fmt.Fprintln(w, line)
	}
	if !s.noHeader {
		write(func(f field[T]) string { return f.title })
	}
	if !s.noHeader && !separated {
		write(func(f field[T]) string { return strings.Repeat("-", max(f.width, -f.width)) })
	}
	for _, item := range items {
		write(func(f field[T]) string { return fmt.Sprint(f.value(item)) })
	}
}
