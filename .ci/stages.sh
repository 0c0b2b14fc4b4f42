# shellcheck shell=bash
# The stages of .ci/run, as functions named stage_NAME (but for tests.sh and cluster.sh).
# A stage is a list of steps; a step that fails does not stop the ones behind it.

STEPS_FAILED=()

# The version of golangci-lint. It is built here: one that an earlier release of Go has built cannot read this code.
LINTER=2.16.0

# For code that runs little or never: inlining is a third of compiling.
NO_INLINING='-gcflags=all=-l -dwarf=false'

# step runs a command or function in a subshell that stops at the first error,
# shows what it printed, and notes the seconds.
step() { # title command ...
  local title=$1 began=$SECONDS rc mark=$STEPS_RUNNING/$BASHPID
  shift
  echo "--- $title"
  echo "$title" >"$mark"
  set +e
  (
    set -e
    "$@"
  )
  rc=$?
  set -e
  rm -f "$mark"
  if ((rc)); then
    STEPS_FAILED+=("$title")
    echo "--- $title: FAILED after $((SECONDS - began)) s"
  else
    echo "--- $title: ok, $((SECONDS - began)) s"
  fi
}

skip() { # title reason
  echo "--- $1: skipped: $2"
}

steps_passed() {
  if ((${#STEPS_FAILED[@]})); then
    printf 'failed step: %s\n' "${STEPS_FAILED[@]}"
    return 1
  fi
}

# side_by_side runs two lists of steps at once, since few steps keep two processors busy.
# They should not need the same build, which each would make.
side_by_side() { # function function
  (
    STEPS_FAILED=()
    "$1"
    steps_passed
  ) &
  local first=$!
  "$2"
  wait "$first" || STEPS_FAILED+=("of $1, see above")
}

# install_packages installs Debian packages that a stage found missing.
install_packages() { # package ...
  (($#)) || return 0
  if ! command -v apt-get >/dev/null || [[ $(id -u) != 0 ]]; then
    echo "ci: please install: $*" >&2
    return 1
  fi
  echo "ci: installing $*"
  DEBIAN_FRONTEND=noninteractive apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -o DPkg::Lock::Timeout=120 -qq -y --no-install-recommends "$@" >/dev/null
}

from_conda_forge() { # directory package ...
  echo "ci: installing ${*:2}"
  micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge "${@:2}"
}

# empty fails when a command prints anything, and shows it.
empty() { # command ...
  local out rc=0
  out=$("$@") || rc=$?
  [[ -z $out ]] || printf '%s\n' "$out"
  [[ $rc == 0 && -z $out ]]
}

modules() { # every directory that holds a tracked go.mod
  git ls-files --cached --others --exclude-standard -- go.mod '*/go.mod' | xargs -n 1 dirname | sort
}

# Modules below e2e need programs that the stages web and cluster install.
web_modules() {
  modules | grep '^e2e/' | grep -v "^$CLUSTER" || true
}

plain_modules() {
  modules | grep -v '^e2e/'
}

bench_modules() {
  modules | grep '^bench'
}

nested_modules() { # that have no stage of their own
  plain_modules | grep -v -e '^\.$' -e '^bench'
}

has_packages() { # directory of a module
  [[ -n $(go -C "$1" list ./... 2>/dev/null) ]]
}

# test_functions prints "package function" for each whose name has a prefix.
# It reads the source: go test -list would link a program for every package.
test_functions() { # directory prefix
  local file='{{$.ImportPath}} {{$.Dir}}/{{.}}{{"\n"}}' pkg path
  go -C "$1" list -f "{{range .TestGoFiles}}$file{{end}}{{range .XTestGoFiles}}$file{{end}}" ./... |
    while read -r pkg path; do
      sed -n "s,^func \($2[^(]*\)(.*,$pkg \1,p" "$path"
    done
}

# each_plain_module makes a step of a command for every module with packages
# that needs no further programs.
each_plain_module() { # title command ...; {} becomes the directory
  step_in "$(plain_modules)" "$@"
}

step_in() { # directories title command ...
  local dirs=$1 title=$2 dir
  shift 2
  for dir in $dirs; do
    if has_packages "$dir"; then
      step "$title in $dir" "${@//\{\}/$dir}"
    else
      skip "$title in $dir" 'no packages'
    fi
  done
}

# Tools are put once into a directory named after their sums and the compiler.
tools_dir() {
  local key
  key=$( (go env GOVERSION GOOS GOARCH; echo "$LINTER"; cat tools/go.mod tools/go.sum) | sha256sum | cut -c 1-16)
  echo "$ROOT/.ci/cache/tools-$key"
}

get_tool() { # name
  [[ ! -x $TOOLS/$1 ]] || return 0
  local pkg made
  mkdir -p "$TOOLS"
  made=$(mktemp -d "$TOOLS/making.XXXXXX")
  if [[ $1 == golangci-lint ]]; then
    build_linter "$made/tool"
  else
    pkg=$(go -C tools list tool | grep "/$1\$")
    go -C tools build -ldflags='-s -w' -o "$made/tool/bin/$1" "$pkg"
  fi
  mv "$made/tool/bin/$1" "$TOOLS/$1" # in one move: another run may be about it too
  rm -r "$made"
}

# Not by tools/go.mod, where other tools would raise the versions of its analyzers: it would find other things.
build_linter() { # directory
  GOBIN=$1/bin go install -ldflags='-s -w' "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$LINTER"
}

# need_tools gets what a stage needs and sets TOOLS.
need_tools() { # name ...
  local name
  TOOLS=$(tools_dir)
  for name in "$@"; do
    step "get $name" get_tool "$name"
  done
}

# On empty caches each of these compiles the standard library, which only the stages fuzz and cluster have the time for.
build_for_darwin() {
  step 'build for darwin' env GOOS=darwin go build "$NO_INLINING" ./...
}

build_for_windows() {
  step 'build for windows' env GOOS=windows go build "$NO_INLINING" ./...
}

# ---- lint

# check_modules makes the static checks. On empty caches they are mostly compiling, so the stage
# cluster, which has most time to spare, makes them for all modules but the root.
check_modules() { # directories
  export GOGC=400 # for the linter
  # Its cache finds results by content, but they have absolute paths: with those of a clone that is gone no nolint counts.
  export GOLANGCI_LINT_CACHE=$ROOT/.ci/cache/lint
  local CHECKED=$1
  side_by_side check_tidy check_vet # the first mostly waits for the network
  need_tools golangci-lint
  step_in "$1" 'go fix' empty go -C {} fix -diff ./...
  step_in "$1" 'golangci-lint' lint_module {}
}

check_tidy() { # the modules in CHECKED
  local dir
  for dir in $CHECKED; do
    step "go mod tidy in $dir" empty go -C "$dir" mod tidy -diff
  done
}

check_vet() { # the modules in CHECKED
  step_in "$CHECKED" 'go vet' go -C {} vet ./...
}

# vet_with_tag vets the packages that have other files with a tag. The rest are the same as without it.
vet_with_tag() { # tag
  local files='{{.ImportPath}} {{.GoFiles}} {{.TestGoFiles}} {{.XTestGoFiles}}' plain tagged packages
  plain=$(go list -f "$files" ./...)
  tagged=$(go list -tags "$1" -f "$files" ./...)
  packages=$(comm -13 <(sort <<<"$plain") <(sort <<<"$tagged") | cut -d ' ' -f 1)
  if [[ -z $packages ]]; then
    echo "ci: no package has other files with the tag $1; has it been renamed?" >&2
    return 1
  fi
  # shellcheck disable=SC2086 # one word a package
  go vet -tags "$1" $packages
}

stage_lint() {
  check_modules 'tools .'
  need_tools deadcode
  step 'go generate is clean' generate_clean # it writes files, so nothing reads them meanwhile
  side_by_side house_rules check_tree
}

house_rules() {
  go clean -testcache # in place of -count=1: the stage test need not find the same again
  step 'house rules' go test ./internal/archtest
}

check_tree() {
  local lint=("$TOOLS/golangci-lint")
  step 'no workspace file' empty git ls-files -- go.work '*/go.work'
  step 'lint configuration' "${lint[@]}" config verify
  step 'format' empty "${lint[@]}" fmt -d
  step 'dead code' empty "$TOOLS/deadcode" -test -filter "^$(go list -m)/internal" ./...
}

lint_module() { # directory
  cd "$1"
  "$TOOLS/golangci-lint" run --allow-parallel-runners --config "$ROOT/.golangci.yml" ./...
}

tree_state() {
  git status --porcelain
  git diff | sha256sum
}

generate_clean() {
  local before after dir
  before=$(tree_state)
  for dir in $(modules); do
    if has_packages "$dir"; then go -C "$dir" generate ./...; fi
  done
  after=$(tree_state)
  if [[ $before != "$after" ]]; then
    git diff --stat
    diff <(echo "$before") <(echo "$after") || true
    return 1
  fi
}

# ---- web

# The end-to-end tests drive a real browser and a real Prometheus.
web_programs() {
  local missing=()
  command -v chromium-headless-shell >/dev/null || missing+=(chromium-headless-shell)
  command -v prometheus >/dev/null || missing+=(prometheus)
  install_packages "${missing[@]}"
}

stage_web() {
  local dir left
  side_by_side build_web_tests install_web_programs
  for dir in $(web_modules); do
    left=$(($(budget_of web) - SECONDS - 10)) # a test that hangs says where, before the stage is killed
    # Many of the tests mostly wait, so more of them run at once than two processors would start.
    step "go test in $dir" go -C "$dir" test -count=1 -parallel 4 -timeout "$((left < 1 ? 1 : left))s" ./...
  done
}

build_web_tests() {
  step_in "$(web_modules)" 'build the tests' go -C {} test -c -o /dev/null ./...
}

install_web_programs() {
  step 'browser and Prometheus' web_programs
}

# ---- fuzz

fuzz_targets() { # prints "directory package function" for each
  local dir
  for dir in $(modules); do
    has_packages "$dir" || continue
    test_functions "$dir" Fuzz | sed "s,^,$dir ," || return
  done
}

fuzz_one() { # directory package function seconds
  local log execs rc=0 time=$4s args=(-run '^$' -fuzz "^$3\$" -fuzzminimizetime 10x "$2")
  [[ -n ${SEDA_LONG:-} ]] || args+=("$NO_INLINING")
  log=$(go -C "$1" test -fuzztime "$time" "${args[@]}" 2>&1) || rc=$?
  printf '%s\n' "$log" | tail -n 40
  # The fuzzing engine may lose a race against the end of its own time; then it
  # names no input. Such a run is repeated once, for as many inputs and without a
  # time, so that it cannot lose again. Any other failure stands.
  if ((rc)) && grep -q 'context deadline exceeded' <<<"$log" && ! grep -q 'Failing input' <<<"$log"; then
    echo 'no failing input named: once more'
    execs=$(sed -nE 's/.* execs: ([1-9][0-9]*) .*/\1/p' <<<"$log" | tail -n 1)
    [[ -z $execs ]] || time=${execs}x
    go -C "$1" test -fuzztime "$time" "${args[@]}"
    return
  fi
  return "$rc"
}

stage_fuzz() {
  side_by_side build_for_windows fuzz_all
}

fuzz_all() {
  local targets left each=60 stop dir pkg name
  targets=$(fuzz_targets)
  if [[ -z $targets ]]; then
    skip 'fuzzing' 'no Fuzz function in any package'
    return
  fi
  left=$(wc -l <<<"$targets")
  echo "$left fuzz targets"
  stop=210 # seconds of the stage, so that the last target ends within the budget
  while read -r dir pkg name; do
    if [[ -z ${SEDA_LONG:-} ]]; then
      # An equal part of what remains, less the time to build and start.
      each=$(((stop - SECONDS) / left - 4))
      each=$((each < 1 ? 1 : each > 20 ? 20 : each))
    fi
    step "$name in $pkg for $each s" fuzz_one "$dir" "$pkg" "$name" "$each"
    left=$((left - 1))
  done <<<"$targets"
}

# ---- bench

benchmarks_once() { # directory
  local packages
  packages=$(test_functions "$1" Benchmark | cut -d ' ' -f 1 | uniq)
  # shellcheck disable=SC2086 # one word a package
  [[ -z $packages ]] || go -C "$1" test -run '^$' -bench . -benchtime=1x $packages
}

# What no test runs and would rot: benchmarks, of which no figures are taken, and other builds.
# These, and the tests of the benchmarks, would not fit into other stages on empty caches.
stage_bench() {
  side_by_side other_builds benchmarks
}

other_builds() {
  step 'vet for 32 bits' env GOARCH=386 CGO_ENABLED=0 go vet "$NO_INLINING" ./...
  step 'every fault turns its cases red' go test -tags faults ./conformance ./credit ./internal/fault
  step 'faults of credits turn the tests of the bus red' go test -tags faults -run TestCreditPromisesTurnRed ./bus
}

benchmarks() {
  each_plain_module 'every benchmark once' benchmarks_once {}
  step_in "$(bench_modules)" 'go test' go -C {} test ./...
}

# ---- stress (long)

# last_tag prints the last release, or nothing.
last_tag() {
  git describe --tags --abbrev=0 --match 'v*' 2>/dev/null || true
}

# base_commit prints what a change is compared with: SEDA_BASE, the last release, the commit before, or nothing.
base_commit() {
  local base=${SEDA_BASE:-$(last_tag)}
  echo "${base:-$(git rev-parse -q --verify HEAD~1 || true)}"
}

stage_stress() {
  local base changed file dir names
  # Some counts outgrow an int only here. The tests look at SEDA_LONG before -short, and would leave no time for the rest.
  step 'go test on 32 bits' env -u SEDA_LONG GOARCH=386 CGO_ENABLED=0 go test -short ./bus ./conformance ./credit ./shard ./shedder
  base=$(base_commit)
  if [[ -z $base ]]; then
    skip stress 'no commit to compare with'
    return
  fi
  changed=$(git diff --name-only --diff-filter=d "$base" -- '*_test.go')
  echo "test files changed since $base: $(grep -c . <<<"$changed" || true)"
  for dir in $(for file in $changed; do dirname "$file"; done | sort -u); do
    names=$(for file in $changed; do [[ $(dirname "$file") != "$dir" ]] || sed -n 's/^func \(Test[A-Za-z0-9_]*\)(t .*/\1/p' "$file"; done | grep -vx TestMain | paste -sd '|' || true)
    if [[ -z $names || $dir == internal/archtest ]]; then
      skip "stress $dir" 'no test functions, or tests of the source text alone'
      continue
    elif [[ $dir == "$CLUSTER" ]]; then
      skip "stress $dir" 'one run takes minutes'
      continue
    elif [[ $dir == e2e/* ]]; then
      step 'browser and Prometheus' web_programs # the stage web may not have run
    fi
    step "stress $dir" go -C "$dir" test -race -count=200 -failfast -timeout 50m -run "^($names)\$" .
  done
}

# ---- preempt (long)

# preempting_overlay writes a build overlay in which the methods of the types of
# sync/atomic let other goroutines run now and then, and prints its path.
preempting_overlay() {
  local dir=$ROOT/.ci/cache/preempt src
  src=$(go env GOROOT)/src
  mkdir -p "$dir"
  sed -E -e 's/^package atomic$/&; import "runtime"/' \
    -e 's/^func \(x \*[^)]*\) (Load|Store|Swap|CompareAndSwap|Add|And|Or)\([^{]*\{/& runtime.HoldUp();/' \
    "$src/sync/atomic/type.go" >"$dir/type.go.txt"
  printf '{"Replace": {"%s": "%s", "%s": "%s"}}\n' \
    "$src/sync/atomic/type.go" "$dir/type.go.txt" \
    "$src/runtime/holdup.go" "$ROOT/.ci/holdup.go.txt" >"$dir/overlay.json"
  echo "$dir/overlay.json"
}

stage_preempt() {
  # With the counts of the short form, which take several times as long here.
  # The test that is skipped is about producers that get back into line without being held up.
  local held=(env -u SEDA_LONG go test -overlay "$(preempting_overlay)" -shuffle=on
    -skip '^TestAConsumerThatAcksBatchesLeavesProducersTheirShares$')
  step 'go test with goroutines held up' "${held[@]}" -tags invariants -count=3 ./bus ./conformance ./credit ./shard ./shedder ./internal/spin
  # The assertion build leaves the short ways out.
  step 'and without assertions' "${held[@]}" -count=2 ./bus ./conformance
  # Its races are between neighbouring instructions, and its tests are quick.
  step 'package shard more often' "${held[@]}" -count=20 ./shard
}

# ---- compare (long)

stage_compare() {
  local base dir WORK
  base=$(base_commit)
  if [[ -z $base ]]; then
    skip compare 'no commit to compare with'
    return
  fi
  need_tools benchstat
  WORK=$(mktemp -d)
  mkdir "$WORK/tree"
  git archive "$base" | tar -x -C "$WORK/tree"
  for dir in ${SEDA_COMPARE:-bus shard shedder credit}; do
    step "benchmarks of $dir against $base" compare_package "$dir"
  done
  rm -rf "$WORK"
}

# compare_package runs each benchmark six times as it was and as it is, by turns. Both get the same
# number of iterations, over which what is allocated at the start is spread.
compare_package() { # directory
  local name n round side
  go -C "$WORK/tree/$1" test -c -o "$WORK/base.test" .
  go -C "$1" test -c -o "$WORK/head.test" .
  cd "$1"
  "$WORK/head.test" -test.run '^$' -test.bench . -test.benchtime 100ms >"$WORK/sizes" || {
    cat "$WORK/sizes"
    return 1
  }
  : >"$WORK/base" >"$WORK/head"
  awk '/^Benchmark.* ns\/op/ {print $1, $2}' "$WORK/sizes" | while read -r name n; do
    for round in 'base head' 'head base' 'base head' 'head base' 'base head' 'head base'; do
      for side in $round; do
        "$WORK/$side.test" -test.run '^$' -test.bench "$(only_benchmark "$name")" -test.benchtime "${n}x" -test.benchmem \
          </dev/null >>"$WORK/$side" || {
          tail -n 20 "$WORK/$side"
          return 1
        }
      done
    done
  done
  cd "$WORK"
  if (($(grep -c ns/op head) != 6 * $(grep -c ns/op sizes))); then
    echo 'not every benchmark was found by its name'
    return 1
  fi
  "$TOOLS/benchstat" -alpha 0.01 base head
  "$TOOLS/benchstat" -format csv base head 2>/dev/null | judge_comparison
}

# only_benchmark prints the pattern that selects a benchmark by the name in its result.
only_benchmark() { # name
  sed -E -e 's/-[0-9]+$//' -e 's/[]*.+?(){}|^$\\[]/\\&/g' -e 's,[^/]+,^&$,g' <<<"$1"
}

# judge_comparison reads benchstat's table. More allocations fail, and more bytes beyond what the
# schedule adds; time is too noisy on shared machines for more than a note.
judge_comparison() {
  awk -F, '
    $1 == "" && $3 == "CI" { unit = $2 }
    $7 !~ /^p=/ || substr($7, 3) + 0 >= 0.01 { next }
    unit == "sec/op" && $4 > 1.3 * $2 { printf "note: %s takes %.2f times as long\n", $1, $4 / $2 }
    (unit == "allocs/op" && $4 > $2) || (unit == "B/op" && $4 > 1.3 * $2 + 2) {
      print $1 ": " $4 " " unit ", was " $2
      worse = 1
    }
    END { exit worse }'
}

# ---- api (long)

stage_api() {
  local tag
  tag=$(last_tag)
  if [[ -z $tag ]]; then
    skip 'API against the last release' 'there is no release tag yet'
    return
  fi
  need_tools apidiff
  step "API against $tag" api_diff "$tag"
}

# api_diff lists incompatible changes since a tag that .ci/api-allowed.txt does
# not name word for word.
api_diff() { # tag
  local old
  old=$(mktemp -d)
  # shellcheck disable=SC2064 # the directory is known now
  trap "rm -rf '$old'" EXIT
  mkdir "$old/tree"
  git archive "$1" | tar -x -C "$old/tree"
  (cd "$old/tree" && "$TOOLS/apidiff" -m -w "$old/export" .)
  "$TOOLS/apidiff" -m -incompatible "$old/export" . >"$old/diff"
  grep -v '^#' .ci/api-allowed.txt | grep . >"$old/allowed" || true
  empty grep -vxF -f "$old/allowed" "$old/diff" || return 1
}

# ---- vuln (long)

# The database of vulnerabilities is itself a Go module, so the check needs no
# other host than the one modules come from.
vuln_database() {
  local cache="$ROOT/.ci/cache" module dir
  # The module holds only data for this check, and no go.sum covers it.
  module=$(GOFLAGS=-mod=mod GONOSUMDB=golang.org/x/vulndb go mod download -json golang.org/x/vulndb@latest)
  dir=$(sed -n 's/^[[:space:]]*"Dir": "\(.*\)",*$/\1/p' <<<"$module")
  rm -rf "$cache/vulndb"
  mkdir -p "$cache/vulndb"
  GOFLAGS=-mod=mod go -C "$dir" build -o "$cache/indexdb" ./cmd/indexdb
  "$cache/indexdb" -vulns "$dir/data/osv" -out "$cache/vulndb"
}

# vuln_module fails on a reachable flaw of a module. One of the standard library
# is shown and does not fail: it is mended by whoever builds with a newer Go.
vuln_module() { # directory
  local report rc=0
  report=$("$TOOLS/govulncheck" -C "$1" -db "file://$ROOT/.ci/cache/vulndb" ./...) || rc=$?
  printf '%s\n' "$report"
  # 3 says that something was found; anything else but 0 that it did not run.
  ((rc == 0)) || { ((rc == 3)) && ! grep -q '^  *Module: ' <<<"$report"; }
}

stage_vuln() {
  need_tools govulncheck
  step 'fetch the vulnerability database' vuln_database
  step_in "$(modules)" 'govulncheck' vuln_module {}
}
