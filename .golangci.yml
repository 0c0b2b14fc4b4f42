# One configuration for every module of the repository. What each rule is for stands beside it; a `nolint` line names
# its linter and says why.
version: "2"

run:
  timeout: 5m

linters:
  default: none
  enable:
    # correctness
    - bodyclose
    - containedctx
    - contextcheck
    - durationcheck
    - errcheck
    - errchkjson
    - errname
    - errorlint
    - exhaustive
    - fatcontext
    - forcetypeassert
    - gocheckcompilerdirectives
    - gochecknoinits
    - gosec
    - govet
    - ineffassign
    - makezero
    - musttag
    - nilerr
    - nilnesserr
    - noctx
    - reassign
    - recvcheck
    - sloglint
    - staticcheck
    - unparam
    - unused
    - wastedassign
    # shape
    - cyclop
    - funlen
    - gochecknoglobals
    - iface
    - inamedparam
    - interfacebloat
    - nakedret
    - nestif
    # house rules
    - depguard
    - forbidigo
    - gomoddirectives
    - nolintlint
    # prose
    - dupword
    - godoclint
    - godot
    - misspell
    - revive
    # freshness
    - copyloopvar
    - intrange
    - modernize
    - perfsprint
    - unconvert
    - usestdlibvars
    - usetesting
    # tests
    - testableexamples
    - thelper
    - tparallel
  settings:
    cyclop:
      max-complexity: 15
    funlen:
      lines: 80
      statements: 50
    nestif:
      min-complexity: 6
    interfacebloat:
      max: 6
    nakedret:
      max-func-lines: 0
    errcheck:
      check-type-assertions: true
      check-blank: false
    exhaustive:
      default-signifies-exhaustive: true
    govet:
      enable-all: true
      disable:
        - fieldalignment # layout is chosen by hand where it matters and pinned by tests
        - shadow
    gosec:
      excludes:
        - G115 # conversions are bounded by construction; ring indices wrap on purpose
        - G404 # jitter needs no cryptographic source
    modernize: {}
    gomoddirectives:
      replace-local: true # nested modules point at the root beside them
    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: false
    recvcheck:
      disable-builtin: false
    sloglint:
      attr-only: true
      context: scope
      no-global: all
      static-msg: true
      key-naming-case: snake
    staticcheck:
      checks:
        - all
        - -ST1000
        - -ST1016
    thelper:
      test:
        begin: false # the closure given to bustest.Run is the test itself, not a helper of it
      tb:
        name: false # a test kit names its testing.TB as the tests do
    revive:
      rules:
        - name: context-as-argument
        - name: context-keys-type
        - name: error-naming
        - name: exported
          arguments:
            - checkPrivateReceivers
            - sayRepetitiveInsteadOfStutters
        - name: import-shadowing
        - name: package-comments
        - name: range-val-address
        - name: receiver-naming
        - name: unexported-return
        - name: unused-receiver
        - name: waitgroup-by-value
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|Sleep|After|Tick|NewTicker)$
          msg: the runtime reads one coarse clock per batch; use internal/clock
        - pattern: ^fmt\.Print(|f|ln)$
          msg: libraries do not print
        - pattern: ^panic$
          msg: return an error, or invariant.Violated for a broken invariant
        - pattern: ^sync\.Map$
          msg: say why in a nolint line
        - pattern: ^atomic\.(Add|Load|Store|Swap|CompareAndSwap)(Int|Uint|Pointer|Uintptr).*$
          msg: use the typed atomics
    # Each row says what the shipped code of a package may link; internal/archtest proves the same over the whole
    # import graph. A list of what is allowed plus one of what is denied: an import must be on the first and not on the second.
    depguard:
      rules:
        core-links-std-and-uber-atomic:
          files:
            - "${base-path}/bus/**"
            - "${base-path}/reason/**"
            - "${base-path}/retry/**"
            - "${base-path}/shedder/*.go"
            - "${base-path}/credit/**"
            - "${base-path}/internal/**"
            - "!$test"
          allow:
            - $gostd
            - go.uber.org/atomic
            - github.com/sedabus/seda
          deny:
            - {pkg: net/http, desc: "4.4 MB; a package that serves or calls HTTP is a package of its own"}
            - {pkg: expvar, desc: "links net/http"}
            - {pkg: testing, desc: "test code must not ship"}
            - {pkg: encoding/json, desc: "the core has no wire format"}
            - {pkg: github.com/sedabus/seda/bustest, desc: "the test kit must not ship"}
            - {pkg: github.com/sedabus/seda/conformance, desc: "the conformance suite must not ship"}
        shard-links-std-and-x-sys:
          files: ["${base-path}/shard/**", "!$test"]
          allow: [$gostd, golang.org/x/sys, github.com/sedabus/seda/internal]
          deny:
            - {pkg: net/http, desc: "4.4 MB; a package that serves or calls HTTP is a package of its own"}
            - {pkg: expvar, desc: "links net/http"}
            - {pkg: testing, desc: "test code must not ship"}
            - {pkg: encoding/json, desc: "no wire format here"}
        shedder-is-a-leaf:
          files: ["${base-path}/shedder/**", "${base-path}/credit/**", "!$test"]
          deny:
            - {pkg: github.com/sedabus/seda/bus, desc: "the bus asks the shedder, never the reverse"}
            - {pkg: github.com/sedabus/seda/tune, desc: "leaf package"}
        shedder-knows-none-of-its-satellites:
          files: ["${base-path}/shedder/*.go", "!$test"]
          deny:
            - {pkg: github.com/sedabus/seda/shedder, desc: "they are linked by those who ask for them"}
        rate-links-one-package:
          files: ["${base-path}/shedder/rate/**", "!$test"]
          allow: [$gostd, golang.org/x/time/rate, github.com/sedabus/seda/shedder, github.com/sedabus/seda/reason]
          deny:
            - {pkg: net/http, desc: "only shedhttp serves HTTP"}
        windowed-links-the-rolling-window:
          files: ["${base-path}/shedder/windowed/**", "!$test"]
          allow:
            - $gostd
            - github.com/zeromicro/go-zero/core/collection
            - github.com/sedabus/seda/shedder
            - github.com/sedabus/seda/reason
          deny:
            - {pkg: net/http, desc: "only shedhttp serves HTTP"}
        gozero-links-core-load:
          files: ["${base-path}/shedder/gozero/**", "!$test"]
          allow:
            - $gostd
            - github.com/zeromicro/go-zero/core
            - github.com/sedabus/seda/shedder
            - github.com/sedabus/seda/reason
            - github.com/sedabus/seda/internal
          deny:
            - {pkg: net/http, desc: "only shedhttp serves HTTP"}
        shedhttp-links-std:
          files: ["${base-path}/shedder/shedhttp/**", "!$test"]
          allow: [$gostd, github.com/sedabus/seda/shedder, github.com/sedabus/seda/reason, github.com/sedabus/seda/internal]
          deny:
            - {pkg: testing, desc: "test code must not ship"}
        reason-imports-nothing-of-ours:
          files: ["${base-path}/reason/**", "!$test"]
          deny:
            - {pkg: github.com/sedabus/seda, desc: "the vocabulary is the lowest leaf"}
        retry-is-a-leaf:
          files: ["${base-path}/retry/**", "!$test"]
          deny:
            - {pkg: github.com/sedabus/seda/bus, desc: "leaf package"}
        internal-imports-no-public-package:
          files: ["${base-path}/internal/**", "!$test"]
          deny:
            - {pkg: github.com/sedabus/seda/bus, desc: "the bus composes the mechanisms, never the reverse"}
            - {pkg: github.com/sedabus/seda/reason, desc: "mechanisms take small integers; the bus gives them a name"}
            - {pkg: github.com/sedabus/seda/retry, desc: "mechanisms take a due time; the bus asks the policy"}
        clients-of-the-api-link-std:
          files: ["${base-path}/tune/client/**", "${base-path}/tune/api/**", "!$test"]
          allow: [$gostd, github.com/sedabus/seda/tune/api]
          deny:
            - {pkg: testing, desc: "test code must not ship"}
        test-kits-link-no-server:
          files: ["${base-path}/bustest/**", "${base-path}/conformance/**", "!$test"]
          deny:
            - {pkg: net/http, desc: "a test kit listens nowhere"}
            - {pkg: expvar, desc: "links net/http"}
        nobody-imports-a-command:
          files: ["$all", "!${base-path}/cmd/**"]
          deny:
            - {pkg: github.com/sedabus/seda/cmd, desc: "commands are the top of the house"}
        outsiders-use-the-public-api:
          files: ["${base-path}/examples/**", "${base-path}/bench/**", "${base-path}/e2e/**", "${base-path}/tools/**", "${base-path}/shedder/shedgrpc/**"]
          deny:
            - {pkg: github.com/sedabus/seda/internal, desc: "examples and modules of their own do as a user does"}
  exclusions:
    generated: strict
    warn-unused: true
    rules:
      - path: _test\.go$
        linters: [cyclop, funlen, gochecknoglobals, gosec, noctx, forcetypeassert, containedctx]
      - path: _test\.go$
        linters: [forbidigo]
        text: (fmt\.Print|panic|time\.|sync\.Map) # bubbles sleep; internal/archtest demands testing/synctest beside time.Sleep
      - path: _test\.go$ # a payload of another type ends the test by itself
        linters: [errcheck]
        text: Error return value is not checked
        source: \.\(.+\)
      - path: _test\.go$ # contexts that nothing ends are what many cases are about
        linters: [contextcheck]
      - path: _test\.go$ # a nanosecond is enough of a step for the clock of a bubble
        linters: [staticcheck]
        text: SA1004
      - path: _test\.go$ # tables repeat words, and how a number is printed costs a test nothing
        linters: [dupword, perfsprint]
      - text: TryPublish # it never waits, so it takes no context
        linters: [contextcheck]
      - path: (^|/)internal/clock/
        linters: [forbidigo]
        text: time\.
      - path: (^|/)internal/invariant/
        linters: [forbidigo]
        text: panic
      - path: (^|/)(bustest|conformance)/ # test kits: they sleep in bubbles and hold tables of cases
        linters: [forbidigo, gochecknoglobals, funlen, gosec]
        text: (time\.|is a global variable|is too long|too many statements|G\d+)
      - path: (^|/)(cmd|examples|bench|e2e)/
        linters: [forbidigo, gochecknoglobals]

formatters:
  enable:
    - gofumpt
    - gci
  settings:
    gofumpt:
      extra: {group-params: true, clothe-returns: true}
      module-path: github.com/sedabus/seda
    gci:
      sections: [standard, default, "prefix(github.com/sedabus/seda)"] # one answer for the root and for nested modules
      custom-order: true

issues:
  uniq-by-line: false
  max-issues-per-linter: 0
  max-same-issues: 0
