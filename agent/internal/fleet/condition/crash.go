package condition

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"sync"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxSummaryLines = 16
	signatureFrames = 5
	// reportLines is how far the cause of a crash may precede its last message.
	reportLines = 200
	panicPrefix = "Kernel panic - not syncing: "
)

// crashPatterns are compiled only on hosts that have a dump.
var crashPatterns = sync.OnceValue(func() (p struct{ prefix, cause, frame, reporting, kernel, variable *regexp.Regexp }) {
	p.prefix = regexp.MustCompile(`^(<\d+>)?(\[ *\d+\.\d+\])?(\[ *[CT]\d+\])? *`)
	p.cause = regexp.MustCompile(oopsPattern + "|" + lockupPattern + "|" + machineCheckPattern + "|^" + panicPrefix)
	// Frames that start with "?" are guesses of the unwinder, and do not match.
	p.frame = regexp.MustCompile(`^(?:RIP: \w+:|pc : |\[<\w+>\] )?(\w+)(?:\.[\w.]+)?\+0x[0-9a-f]+/0x[0-9a-f]+`)
	p.reporting = regexp.MustCompile(`^_*(dump_|show_|v?panic$|nmi_panic|die$|die_|oops_|page_fault_oops|asm_|exc_|sysvec_|watchdog_|hrtimer_)`)
	p.kernel = regexp.MustCompile(`^CPU: .* (\d+\.\d+\S*) #\d`)
	p.variable = regexp.MustCompile(`\[[^\]]*\]|\b(0x)?[0-9a-f]{8,}\b|0x[0-9a-f]+|\d+`)
	return p
})

// parseCrash summarizes the last crash in a kernel log. It returns nil if there is none.
func parseCrash(log string) *berthv1.NodeCrash {
	p := crashPatterns()
	lines := strings.Split(log, "\n")
	end := -1
	for i, line := range lines {
		if lines[i] = cleanLine(p.prefix.ReplaceAllString(line, "")); p.cause.MatchString(lines[i]) {
			end = i
		}
	}
	if end < 0 {
		return nil
	}
	// The first message of the report names the cause, and later ones its consequences. A panic for
	// another reason is unrelated to an oops that the kernel survived.
	start := max(0, end-reportLines)
	if reason, ok := strings.CutPrefix(lines[end], panicPrefix); ok && !isConsequence(reason) {
		start = end
	}
	lines = lines[start+slices.IndexFunc(lines[start:], p.cause.MatchString):]
	crash := &berthv1.NodeCrash{Summary: []string{lines[0]}}
	var frames []string
	for _, line := range lines[1:] {
		if strings.HasPrefix(line, "---[ end ") {
			break
		}
		if m := p.kernel.FindStringSubmatch(line); m != nil && crash.Kernel == "" {
			crash.Kernel, crash.Summary = m[1], append(crash.Summary, line)
		} else if m := p.frame.FindStringSubmatch(line); m != nil && !p.reporting.MatchString(m[1]) {
			frames, crash.Summary = append(frames, m[1]), append(crash.Summary, line)
		}
	}
	frames = slices.Compact(frames)
	crash.Summary, crash.Title = cleanLines(crash.Summary, maxSummaryLines), causeOf(lines[0])
	sum := sha256.Sum256([]byte(crash.Title + "\n" + strings.Join(frames[:min(len(frames), signatureFrames)], "\n")))
	crash.Signature = hex.EncodeToString(sum[:6])
	if len(frames) > 0 {
		crash.Title = cleanLine(crash.Title + " in " + frames[0])
	}
	return crash
}

// isConsequence reports whether a panic's reason refers to an earlier report.
func isConsequence(reason string) bool {
	reason = strings.ToLower(reason)
	return slices.ContainsFunc([]string{"fatal", "oops", "lockup", "rcu stall", "attempted to kill"}, func(s string) bool { return strings.Contains(reason, s) })
}

// causeOf removes the parts of a message that differ between two occurrences of a crash.
func causeOf(line string) string {
	for _, cause := range []string{
		"NULL pointer dereference", "general protection fault", "invalid opcode", "divide error", "soft lockup", "hard LOCKUP", "Machine Check Exception",
	} {
		if strings.Contains(line, cause) {
			return cause
		}
	}
	line = strings.Replace(line, panicPrefix, "panic: ", 1)
	return cleanLine(strings.Join(strings.Fields(crashPatterns().variable.ReplaceAllString(line, "N")), " "))
}
