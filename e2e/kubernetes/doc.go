// Package kubernetes shows that deploy/kubernetes does what its README says, with a real API server,
// controller manager, Prometheus and prometheus-adapter, and examples/service as real processes.
// The tests stand in for the kubelet, the load balancer and metrics-server; no container is run.
//
// They need Linux, and on PATH etcd, kube-apiserver, kube-controller-manager, kubectl, prometheus and
// prometheus-adapter, which the module in the directory adapter builds. ".ci/run cluster" sees to that.
package kubernetes
