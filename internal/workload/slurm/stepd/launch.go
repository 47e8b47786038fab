//go:build linux

package stepd

import (
	"os"
	"strconv"
	"strings"
	"syscall"
)

// Launch is the content of LaunchFile.
type Launch struct {
	Command []string
	// Env is the submitter's environment, and JobEnv overrides every other variable.
	Env, JobEnv []string
	Dir         string
	// The paths of the standard streams. Empty: the task's.
	Input, Output, Error string
	Append               bool
	Umask                int
	// Stack is the value of StackVariable, which applies on every node of the job.
	Stack string
	// Signal is sent to SignalTarget on WarningSignal.
	Signal       syscall.Signal
	SignalTarget string
	// Attached is set if the command runs in an exec session of srun, for which the task waits.
	Attached bool
	// Image is set if the task's PATH is that of a container image.
	Image bool
	// JobID and Node appear in the messages about the job's end.
	JobID, Node string
	// Login is set if Env extends the user's login environment.
	Login bool
}

// Encode returns NUL-separated entries, each with a letter that names its field.
func (l *Launch) Encode() []byte {
	var data []byte
	add := func(field byte, values ...string) {
		for _, value := range values {
			data = append(append(append(data, field), value...), 0)
		}
	}
	add('c', l.Command...)
	add('e', l.Env...)
	add('j', l.JobEnv...)
	add('d', l.Dir)
	add('0', l.Input)
	add('1', l.Output)
	add('2', l.Error)
	add('a', strconv.FormatBool(l.Append))
	add('u', strconv.Itoa(l.Umask))
	add('s', strconv.Itoa(int(l.Signal)))
	add('t', l.SignalTarget)
	add('w', strconv.FormatBool(l.Attached))
	add('i', strconv.FormatBool(l.Image))
	add('S', l.Stack)
	add('J', l.JobID)
	add('N', l.Node)
	add('L', strconv.FormatBool(l.Login))
	return data
}

// Decode is the inverse of Encode.
func Decode(data []byte) *Launch {
	fields := map[byte][]string{}
	for entry := range strings.SplitSeq(string(data), "\x00") {
		if entry != "" {
			fields[entry[0]] = append(fields[entry[0]], entry[1:])
		}
	}
	text := func(field byte) string { return strings.Join(fields[field], "") }
	number := func(field byte) int {
		n, _ := strconv.Atoi(text(field))
		return n
	}
	return &Launch{
		Command: fields['c'], Env: fields['e'], JobEnv: fields['j'], Dir: text('d'), Input: text('0'), Output: text('1'), Error: text('2'),
		Append: text('a') == "true", Umask: number('u'), Signal: syscall.Signal(number('s')), SignalTarget: text('t'),
		Attached: text('w') == "true", Image: text('i') == "true", Stack: text('S'), JobID: text('J'), Node: text('N'), Login: text('L') == "true",
	}
}

// environment merges the variables. Those of the task, which describe its node, override the submitter's.
func (l *Launch) environment(task []string) (list []string, path string) {
	env := map[string]string{}
	add := func(entries []string, keep func(name string) bool) {
		for _, entry := range entries {
			name, value, _ := strings.Cut(entry, "=")
			if _, set := env[name]; !set || !keep(name) {
				env[name] = value
			}
		}
	}
	never := func(string) bool { return false }
	add(l.Env, never)
	add(task, func(name string) bool { return name == "HOME" || name == "PATH" && !l.Image })
	add(l.JobEnv, never)
	env["PATH"], env[GPUVariable] = BinDir+":"+strings.TrimPrefix(env["PATH"], BinDir+":"), env["CUDA_VISIBLE_DEVICES"]
	for name, value := range env {
		list = append(list, name+"="+value)
	}
	return list, env["PATH"]
}

// streams opens the command's standard streams.
func (l *Launch) streams() (files [3]*os.File, err error) {
	files = [3]*os.File{os.Stdin, os.Stdout, os.Stderr}
	if l.Input != "" {
		if files[0], err = os.Open(l.Input); err != nil {
			return files, err
		}
	}
	if l.Output != "" {
		if files[1], err = OpenOutput(l.Output, l.Append); err != nil {
			return files, err
		}
		files[2] = files[1]
	}
	if l.Error != "" && l.Error != l.Output {
		files[2], err = OpenOutput(l.Error, l.Append)
	}
	return files, err
}

// start starts the command. It returns 0 after reporting an error. A command on a terminal stays in this
// process group, which is in the foreground.
func (l *Launch) start() int {
	syscall.Umask(l.Umask)
	var stack syscall.Rlimit
	if size, err := strconv.ParseUint(l.Stack, 10, 64); err == nil && syscall.Getrlimit(syscall.RLIMIT_STACK, &stack) == nil {
		stack.Cur = min(size, stack.Max)
		_ = syscall.Setrlimit(syscall.RLIMIT_STACK, &stack) // it is within the hard limit
	}
	if err := os.Chdir(l.Dir); err != nil { // before the output files would create it
		if fail(err.Error()); !l.Attached {
			return 0
		}
		l.Dir = "/tmp"
	}
	files, err := l.streams()
	if err != nil {
		fail(err.Error())
		return 0
	}
	os.Stderr = files[2]
	if l.Login {
		login, err := loginEnvironment(l.Env, os.Environ(), Program+" "+SaveEnv, RunDir+"/login", loginTimeout)
		if err != nil {
			fail("cannot load the login environment: " + err.Error())
			return 0
		}
		l.Env = append(login, l.Env...)
	}
	env, path := l.environment(os.Environ())
	pid, err := syscall.ForkExec(LookPath(l.Command[0], path, l.Dir), l.Command, &syscall.ProcAttr{
		Dir: l.Dir, Env: env, Files: []uintptr{files[0].Fd(), files[1].Fd(), files[2].Fd()}, Sys: &syscall.SysProcAttr{Setpgid: !l.Attached},
	})
	if err != nil {
		fail("cannot execute " + l.Command[0] + " or its interpreter: " + err.Error())
		return 0
	}
	return pid
}
