// Package kubernetes runs deploy/kubernetes, whose README says what is tested, with a real API server,
// controller manager, Prometheus and prometheus-adapter, and examples/service as real processes.
// The tests stand in for the kubelet, the load balancer and metrics-server; no container is run.
//
// They need Linux, and on PATH etcd, kube-apiserver, kube-controller-manager, kubectl, prometheus and
// prometheus-adapter. The module in the directory adapter builds the last; ".ci/run cluster" sees to all.
package kubernetes
