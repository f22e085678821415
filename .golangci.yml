# Linters that find faults, and few that judge taste. `make lint` runs them, `make fmt` formats.
version: "2"

run:
  timeout: 20m
  relative-path-mode: gomod

linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - errcheck
    - errorlint
    - govet
    - ineffassign
    - misspell
    - nolintlint
    - rowserrcheck
    - sqlclosecheck
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign
    - revive
  settings:
    errcheck:
      # Closing what was only read, and printing to a terminal, cannot fail in a way that matters.
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (net.Conn).Close
        - (net.Listener).Close
        - (io.Closer).Close
        - (*os.File).Close
        - (*github.com/jackc/pgx/v5.Conn).Close
        - (*github.com/jackc/pgx/v5/pgconn.PgConn).Close
        - os.Remove
        - os.RemoveAll
    errorlint:
      # Whether an error can be wrapped is known where it is compared; %w is what is easily forgotten.
      comparison: false
      asserts: false
    govet:
      enable:
        - nilness
        - unusedwrite
      disable:
        - inline
    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: true # of a linter that is off for tests
    staticcheck:
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -QF1001, -QF1008]
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: error-naming
        - name: error-return
        - name: errorf
        - name: exported
          arguments: [disableStutteringCheck, disableChecksOnConstants]
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: unexported-return
        - name: unreachable-code
        - name: unused-parameter
        - name: var-declaration

  exclusions:
    rules:
      # A test looks at what came of it.
      - path: _test\.go
        linters: [errcheck, sqlclosecheck]

formatters:
  enable:
    - gofumpt
  settings:
    gofumpt:
      module-path: shardproxy

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
