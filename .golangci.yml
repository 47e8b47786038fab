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
    # hack/layering has the import rules. These are the ones that it cannot express, or that also apply to tests.
    depguard:
      rules:
        scheduler:
          # Nothing but this list: the scheduler is pure.
          list-mode: strict
          files: ["**/scheduler/**", "!**/scheduler/sim/**", "!$test"]
          allow:
            - github.com/berthd/berth/internal/lib/bytesize
            - github.com/berthd/berth/internal/security/tenancy
            - github.com/berthd/berth/problem
            - github.com/berthd/berth/proto
            - github.com/berthd/berth/scheduler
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
        diskimage:
          list-mode: lax
          files: ["**/diskimage/**", "!$test"]
          deny:
            - {pkg: os, desc: "it reads what it is given"}
            - {pkg: net, desc: "it reads what it is given"}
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
      exclude-functions: [github.com/berthd/berth/internal/lib/delay.Sleep]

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
      - path-except: ^(scheduler|server/internal/core/state|server/internal/core/fsm)/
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
