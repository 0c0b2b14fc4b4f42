# shellcheck shell=bash
# The stage cluster of .ci/run.

CLUSTER=e2e/kubernetes

# Debian has no servers of Kubernetes, and to compile them takes a quarter of an hour of processor time.
PLANE_PACKAGES=(kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16)

has_plane() {
  type etcd kube-apiserver kube-controller-manager kubectl &>/dev/null
}

plane_dir() {
  echo "$ROOT/.ci/cache/plane-$(sha256sum <<<"${PLANE_PACKAGES[*]}" | cut -c 1-16)"
}

# cluster_skipped prints why the control plane cannot run, or fails.
cluster_skipped() { # seconds that the run has taken
  if [[ -z $LONG ]] && (($1 + $(budget_of cluster) > TOTAL_BUDGET)); then
    echo 'SKIPPED control plane: time'
  elif ! has_plane && [[ ! -e $(plane_dir)/complete ]] && ! command -v micromamba >/dev/null; then
    echo 'SKIPPED control plane: install micromamba, or etcd, kube-apiserver, kube-controller-manager and kubectl'
  else
    return 1
  fi
}

install_plane() {
  local dir
  dir=$(plane_dir)
  command -v prometheus >/dev/null || install_packages prometheus
  if has_plane || [[ -e $dir/complete ]]; then return; fi
  rm -rf "$dir" # what a run that was cut off has left
  from_conda_forge "$dir" "${PLANE_PACKAGES[@]}"
  touch "$dir/complete"
}

build_adapter() {
  # It has next to nothing to do, and is built sooner without optimisation.
  go -C "$CLUSTER/adapter" build '-gcflags=all=-N -l -dwarf=false' -ldflags='-s -w' \
    -o "$ROOT/.ci/cache/adapter/prometheus-adapter" sigs.k8s.io/prometheus-adapter/cmd/adapter
}

stage_cluster() {
  if [[ -n ${SKIPPED:-} ]]; then
    echo "$SKIPPED"
    static_checks
    return
  fi
  side_by_side beside_the_adapter adapter
  steps_passed
  has_plane || PATH=$(plane_dir)/bin:$PATH
  PATH=$ROOT/.ci/cache/adapter:$PATH
  local left=$(($(budget_of cluster) - SECONDS - 10)) # a test that hangs says where, before the stage is killed
  step "go test -race in $CLUSTER" race_test "$CLUSTER" -count=1 -timeout "$((left < 1 ? 1 : left))s" -v ./...
}

adapter() {
  step 'build prometheus-adapter' build_adapter
}

beside_the_adapter() {
  step 'control plane and Prometheus' install_plane
  static_checks
}

# Those that the stages before have no time for. They need no control plane.
static_checks() {
  check_modules "$(modules | grep -vx -e '\.' -e tools)"
  step 'go vet with invariants' vet_with_tag invariants
  step 'go vet with faults' vet_with_tag faults
  build_for_darwin
}
