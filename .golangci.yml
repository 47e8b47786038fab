# golangci-lint v2; its version is pinned in the Makefile. Rules that would need many
# exceptions are left out. An exception needs the linter's name and a
# reason: //nolint:errcheck // why.
version: "2"

run:
  allow-parallel-runners: true

linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - forbidigo
    - funlen
    - govet
    - ineffassign
    - makezero
    - misspell
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - unconvert
    - unused
    - usetesting

  settings:
    # Direct import rules. CONTRIBUTING.md has a diagram, and internal/layering checks them
    # transitively. Packages that may import anything have no entry.
    depguard:
      rules:
        topology:
          list-mode: lax
          files: ["**/topology/**", "!**/jobspec/**", "!**/agent/**", "!$test"]
          allow: [github.com/berthd/berth/topology]
          deny: &impure
            - {pkg: github.com/berthd/berth, desc: "topology holds plain values and has no dependencies"}
            - {pkg: os, desc: "plain values and pure functions only: no I/O"}
            - {pkg: io/fs, desc: "plain values and pure functions only: no I/O"}
            - {pkg: net, desc: "plain values and pure functions only: no I/O"}
            - {pkg: syscall, desc: "plain values and pure functions only: no I/O"}
            - {pkg: log, desc: "plain values and pure functions only: no logging"}
            - {pkg: math/rand, desc: "same input, same output: no randomness"}
            - {pkg: crypto/rand, desc: "same input, same output: no randomness"}
            - {pkg: hash/maphash, desc: "same input, same output: its seed is random"}
            - {pkg: github.com/google/uuid, desc: "same input, same output: no randomness"}
            - {pkg: google.golang.org/grpc, desc: "plain values and pure functions only: no I/O"}
            - {pkg: golang.org/x/sys, desc: "plain values and pure functions only: no I/O"}
        proto:
          list-mode: lax
          files: ["**/proto/**", "!$test"]
          allow: [github.com/berthd/berth/proto]
          deny:
            - {pkg: github.com/berthd/berth, desc: "every package imports proto, so it must have no dependencies"}
        problem:
          list-mode: lax
          files: ["**/problem/**", "!$test"]
          allow: [github.com/berthd/berth/proto]
          deny:
            - {pkg: github.com/berthd/berth, desc: "every package imports problem, so it may import only proto"}
        scheduler:
          # Nothing but this list: the scheduler is pure.
          list-mode: strict
          files: ["**/scheduler/**", "!**/scheduler/sim/**", "!$test"]
          allow:
            - github.com/berthd/berth/internal/tenancy
            - github.com/berthd/berth/problem
            - github.com/berthd/berth/proto
            - github.com/berthd/berth/scheduler
            - github.com/berthd/berth/topology
            - github.com/hashicorp/go-version
            - github.com/tidwall/btree
            - google.golang.org/protobuf
            - bytes
            - cmp
            - container
            - encoding/binary
            - errors
            - fmt
            - hash/fnv
            - iter
            - maps
            - math$
            - math/bits
            - path$
            - regexp
            - slices
            - sort
            - strconv
            - strings
            - sync
            - time
            - unicode
        server:
          list-mode: lax
          files: ["**/server/**", "!**/server/internal/packs/**", "!$test"]
          allow: [github.com/berthd/berth/drivers/egress] # the addresses that a job can make Berth dial
          deny:
            - {pkg: github.com/berthd/berth/agent, desc: "servers and agents share only the protos"}
            - {pkg: github.com/berthd/berth/drivers, desc: "servers run nothing; what a driver can do is in Node.drivers"}
            - {pkg: github.com/berthd/berth/plugins, desc: "servers run nothing"}
            - {pkg: github.com/berthd/berth/client, desc: "the client is for users of the API; servers use the protos directly"}
            - {pkg: github.com/berthd/berth/command, desc: "command composes the program and is not a library"}
        state:
          list-mode: lax
          files: ["**/server/state/**", "**/server/fsm/**", "!$test"]
          allow: [net/netip] # value types without I/O
          deny:
            - {pkg: math/rand, desc: "every server applies the same log to the same state: no randomness"}
            - {pkg: crypto/rand, desc: "every server applies the same log to the same state: no randomness"}
            - {pkg: hash/maphash, desc: "every server applies the same log to the same state: its seed is random"}
            - {pkg: os, desc: "every server applies the same log to the same state: no I/O"}
            - {pkg: net, desc: "every server applies the same log to the same state: no I/O"}
        agent:
          list-mode: lax
          files: ["**/agent/**", "!$test"]
          deny:
            - {pkg: github.com/berthd/berth/server, desc: "servers and agents share only the protos"}
            - {pkg: github.com/berthd/berth/scheduler, desc: "servers make all placement decisions"}
            - {pkg: github.com/berthd/berth/jobspec, desc: "an agent gets jobs, not specs"}
            - {pkg: github.com/berthd/berth/client, desc: "the client is for users of the API; agents use the session protocol"}
            - {pkg: github.com/berthd/berth/command, desc: "command composes the program and is not a library"}
        drivers:
          list-mode: lax
          files: ["**/drivers/**", "!$test"]
          allow:
            - github.com/berthd/berth/diskimage
            - github.com/berthd/berth/drivers
            - github.com/berthd/berth/internal/atomicfile
            - github.com/berthd/berth/internal/csidir
            - github.com/berthd/berth/internal/daemon
            - github.com/berthd/berth/internal/memfd
            - github.com/berthd/berth/internal/debs
            - github.com/berthd/berth/internal/delay
            - github.com/berthd/berth/internal/distro
            - github.com/berthd/berth/internal/lazyregexp
            - github.com/berthd/berth/internal/linklocal
            - github.com/berthd/berth/internal/nbd
            - github.com/berthd/berth/internal/persist
            - github.com/berthd/berth/internal/slurm/stepd
            - github.com/berthd/berth/internal/tenancy
            - github.com/berthd/berth/problem
            - github.com/berthd/berth/proto
            - github.com/berthd/berth/topology
          deny:
            - {pkg: github.com/berthd/berth, desc: "a driver must be able to run out of process"}
        plugins:
          list-mode: lax
          files: ["**/plugins/**", "!$test"]
          allow:
            - github.com/berthd/berth/drivers
            - github.com/berthd/berth/internal/atomicfile
            - github.com/berthd/berth/plugins
            - github.com/berthd/berth/problem
            - github.com/berthd/berth/proto
          deny:
            - {pkg: github.com/berthd/berth, desc: "plugins only carries the driver contract over gRPC"}
        diskimage:
          list-mode: lax
          files: ["**/diskimage/**", "!$test"]
          allow:
            - github.com/berthd/berth/diskimage
            - github.com/berthd/berth/problem
            - github.com/berthd/berth/proto
          deny:
            - {pkg: github.com/berthd/berth, desc: "image checks depend only on the contents"}
            - {pkg: os, desc: "it reads what it is given"}
            - {pkg: net, desc: "it reads what it is given"}
        client:
          list-mode: lax
          files: ["**/client/**", "!$test"]
          allow:
            - github.com/berthd/berth/client
            - github.com/berthd/berth/problem
            - github.com/berthd/berth/proto
          deny:
            - {pkg: github.com/berthd/berth, desc: "the client is imported by other programs: it carries the API only"}
        jobspec:
          list-mode: lax
          files: ["**/jobspec/**", "!$test"]
          allow:
            - github.com/berthd/berth/internal/envfile
            - github.com/berthd/berth/internal/invisible
            - github.com/berthd/berth/internal/lazyregexp
            - github.com/berthd/berth/internal/placeholder
            - github.com/berthd/berth/internal/resource
            - github.com/berthd/berth/internal/tenantnet
            - github.com/berthd/berth/jobspec
            - github.com/berthd/berth/problem
            - github.com/berthd/berth/proto
          deny:
            - {pkg: github.com/berthd/berth, desc: "parsing a spec must not depend on a cluster"}
        qmp:
          list-mode: lax
          files: ["$all", "!**/drivers/qemu/qmp/**"]
          deny:
            - {pkg: github.com/digitalocean/go-qemu, desc: "use drivers/qemu/qmp, which adds deadlines"}
        everywhere:
          list-mode: lax
          files: ["$all"]
          deny:
            - {pkg: io/ioutil, desc: "use io and os"}
            - {pkg: github.com/pkg/errors, desc: "use errors and %w"}
            - {pkg: github.com/golang/protobuf, desc: "use google.golang.org/protobuf"}

    errcheck:
      # It only repeats ctx.Err().
      exclude-functions: [github.com/berthd/berth/internal/delay.Sleep]

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^fmt\.Print(|f|ln)$
          msg: output belongs to package command, logs go to the slog.Logger that was passed in
        - pattern: ^log\.(Print|Fatal|Panic|Default|SetOutput|SetFlags|SetPrefix)
          msg: logs go to the slog.Logger that was passed in
        - pattern: ^(print|println)$
          msg: remove debug output
        - pattern: ^time\.(Now|Since|Until|After|NewTimer|NewTicker|Tick|Sleep)$
          msg: "no clock here: the time is an argument"

    funlen:
      lines: 60
      statements: -1
      ignore-comments: true

    govet:
      enable: [nilness, unusedwrite, waitgroup]

    nolintlint:
      require-explanation: true
      require-specific: true

    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: empty-lines
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: receiver-naming
        - name: superfluous-else
        - name: time-naming
        - name: unreachable-code
        - name: var-declaration

    sloglint:
      no-mixed-args: true
      no-global: all

    staticcheck:
      checks: [all, -ST1000, -ST1003, -ST1020, -ST1021, -ST1022, -QF1001, -QF1008]

  exclusions:
    generated: strict
    warn-unused: false
    # Errors from Close, Remove and printing can be ignored.
    presets: [std-error-handling]
    rules:
      # Table tests and scenarios can be long.
      - path: _test\.go
        linters: [funlen, errcheck, bodyclose, sloglint, misspell, forbidigo]
      # The clock is forbidden only in deterministic packages.
      - path-except: ^(scheduler|topology|server/state|server/fsm)/
        text: "no clock here"
        linters: [forbidigo]
      # The package comment is in the generated files.
      - path: ^proto/
        text: package-comments
        linters: [revive]
      # Command-line programs.
      - path: ^(command|cmd|hack|e2e|examples)/
        text: "output belongs to package command|logs go to the slog.Logger"
        linters: [forbidigo]
      # Programs create their own loggers.
      - path: ^(command|cmd|hack|e2e|examples)/
        linters: [sloglint]

formatters:
  enable: [gofmt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/berthd/berth]
  exclusions:
    generated: strict

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false

output:
  sort-order: [file]
