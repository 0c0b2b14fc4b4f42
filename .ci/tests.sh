# shellcheck shell=bash
# The stage test of .ci/run.

# Beside the bus. Others do not look at the tag, or have the same checks under the race detector.
WITH_INVARIANTS=(./conformance ./credit ./shard ./internal/invariant)

# readme_command prints the command that README.md tells its reader to test
# with: its first line that is a `go test`. The gate runs that and no other.
readme_command() {
  local line
  line=$(sed -n 's/^ *\(\$ \)\{0,1\}\(go test [^#`]*\).*$/\2/p' README.md | head -n 1)
  if [[ ! $line =~ ^go\ test\ [A-Za-z0-9_./=,\ -]+$ ]]; then
    echo "README.md has no plain line that starts with 'go test'; found '$line'" >&2
    return 1
  fi
  echo "$line"
}

readme_test() {
  local line words
  line=$(readme_command)
  echo "README.md says: $line"
  read -ra words <<<"$line"
  "${words[@]}"
}

# race_go is the go command for builds with the race detector. For x86-64-v3 Go has a
# detector with vector instructions, which takes a fifth less time.
race_go() { # argument ...
  if [[ $(ld.so --help 2>/dev/null) == *'x86-64-v3 (supported'* ]]; then
    GOAMD64=v3 go "$@"
  else
    go "$@"
  fi
}

# race_test is go test under the race detector, in random order.
race_test() { # directory argument ...
  # What a test builds is in the cache for the usual level.
  race_go -C "$1" test -race -shuffle=on -exec "env GOAMD64=$(go env GOAMD64)" "${@:2}"
}

# What is sequential by design gains nothing from the race detector and takes
# twenty times as long with it: the house rules, the simulations of the shedder's
# laws, and the benchmarks' modules. Three tests of the bus that measure
# rates over many seconds of simulated time run plain and with invariants alone.
# Those in .ci/race-long.txt wait for --long.
not_under_race() {
  local long='TestCreditSlowBranch|TestOverloadIsShedAtTheDoor|TestABottleneckShedsAtTheFirstStage'
  [[ -n ${SEDA_LONG:-} ]] || long+="|$(grep '^Test' .ci/race-long.txt | paste -sd '|')"
  echo "^(TestAdaptive.*|$long)\$"
}

# Under the race detector the bus takes nearly as long as all else together. Its tests are dealt into
# parts, files of names, that both sides take from: so they end together on whatever machine.
deal_bus() {
  race_go test -race -c -o "$PARTS/bus.test" ./bus
  "$PARTS/bus.test" -test.list '^(Test|Example|Fuzz)' | grep -vE "$(not_under_race)" >"$PARTS/names"
  echo "$(wc -l <"$PARTS/names") tests"
  mkdir "$PARTS/dealing"
  shuf "$PARTS/names" | split -d -n r/24 - "$PARTS/dealing/"
  mv "$PARTS/dealing" "$PARTS/open"
}

race_open_parts() {
  local part
  for part in "$PARTS"/open/*; do
    mv "$part" "$PARTS" 2>/dev/null || continue # the other side has it
    step "go test -race in bus, part ${part##*/}" race_part "$PARTS/${part##*/}"
  done
}

# With -skip beside -run, package testing would compile both patterns anew for every subtest.
race_part() { # file
  local names limit=10m
  names="^($(paste -sd '|' "$1"))\$"
  [[ -z ${SEDA_LONG:-} ]] || limit=3h
  cd bus
  "$PARTS/bus.test" -test.paniconexit0 -test.timeout "$limit" -test.shuffle on -test.run "$names" >"$1.log" 2>&1 || {
    echo "-test.run '$names'"
    cat "$1.log"
    return 1
  }
}

# The race detector brings the assertions with it. That leaves for the tag, without --long, the tests that do
# not run under the detector, and those of the files in which some do less there.
bus_with_invariants() {
  local names=. shortened
  if [[ -z ${SEDA_LONG:-} ]]; then
    shortened=$(grep -lE '[uU]nderRace|repeats\(' bus/*_test.go | xargs sed -n 's/^func \(Test[A-Za-z0-9_]*\)(t .*/\1/p' | paste -sd '|')
    names="$(not_under_race)|^($shortened)\$"
  fi
  go test -tags invariants -run "$names" ./bus
}

bus_with_assertions() {
  step 'go test -tags invariants in bus' bus_with_invariants
  step 'build the tests of bus with -race' deal_bus
  race_open_parts
}

stage_test() {
  export GORACE=atexit_sleep_ms=50 # else each program that is started waits for a second at its end
  PARTS=$(mktemp -d)
  trap 'rm -rf "$PARTS"' EXIT
  side_by_side bus_with_assertions other_tests
  step 'no part is left' rmdir "$PARTS/open"
}

other_tests() {
  local nested packages
  nested=$(nested_modules)
  packages=$(go list ./... | grep -v -e /internal/archtest -e '/bus$')
  step 'the test command of README.md' readme_test
  step_in "$nested" 'go test' go -C {} test ./...
  # shellcheck disable=SC2086 # one word a package
  step 'go test -race' race_test . -skip "$(not_under_race)" $packages
  step_in "$nested" 'go test -race' race_test {} ./...
  if [[ -n ${SEDA_LONG:-} ]]; then
    # With the counts of the short form: this is about the number of processors.
    step 'go test on 1, 2 and 8 processors' env -u SEDA_LONG go test -cpu 1,2,8 ./shard ./internal/queue ./internal/spin
  fi
  step 'go test -tags invariants' go test -tags invariants "${WITH_INVARIANTS[@]}"
  race_open_parts
}

# The other stages run with the release of Go that is installed.
stage_newest() {
  GOTOOLCHAIN=$(go list -m -f '{{.Version}}' toolchain@latest)
  unset SEDA_LONG # this is about the version
  step "get $GOTOOLCHAIN" go version
  step 'the test command of README.md' readme_test
  step_in "$(nested_modules)" 'go test' go -C {} test ./...
  step_in ". $(nested_modules)" 'go vet' go -C {} vet ./...
}

# stage_ahead is no gate. It puts what the tests need into the build cache, runs nothing, and may
# be cut off at any time.
stage_ahead() {
  GOTMPDIR=$(mktemp -d)
  export GOTMPDIR
  trap 'rm -rf "$GOTMPDIR"' EXIT
  side_by_side compile_with_race compile_without_race
}

COMPILE=(list -export -test -f '{{""}}')

compile_with_race() {
  step_in ". $(nested_modules)" 'compile tests with -race' race_go -C {} "${COMPILE[@]}" -race ./...
}

compile_without_race() {
  step_in "$(web_modules)" 'compile tests' go -C {} "${COMPILE[@]}" ./... # their stage comes first
  step_in ". $(nested_modules)" 'compile tests' go -C {} "${COMPILE[@]}" ./...
  step 'compile tests with invariants' go "${COMPILE[@]}" -tags invariants ./bus "${WITH_INVARIANTS[@]}"
}
