# `make lint` runs these linters on every module, tests included.
version: "2"

linters:
  default: none
  enable:
    - errcheck # Assign an error to _ to show that it is ignored on purpose.
    - govet
    - nolintlint
    - staticcheck
    - unused

  settings:
    errcheck:
      exclude-functions: [fmt.Fprint, fmt.Fprintf, fmt.Fprintln]
    nolintlint:
      require-explanation: true
      require-specific: true
    staticcheck:
      # The default checks of the staticcheck command.
      checks: [all, -QF*, -SA9003, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]

  exclusions:
    generated: disable
    warn-unused: true
    rules:
      # A go or defer statement cannot assign, and staticcheck forbids a _ in a receive or a range.
      - linters: [errcheck]
        source: '^\s*(go |defer |<-|for range )'

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
