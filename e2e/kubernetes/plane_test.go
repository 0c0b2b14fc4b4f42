//go:build linux

package kubernetes_test

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// plane is a control plane on the loopback interface.
type plane struct {
	dir        string
	cert, key  string // files; one pair serves for all that needs one
	kubeconfig string // of the administrator
}

func startPlane(t *testing.T) *plane {
	t.Helper()
	p := &plane{dir: t.TempDir()}
	p.makeCertificate(t)
	etcd, peers := "http://127.0.0.1:"+freePort(t), "http://127.0.0.1:"+freePort(t)
	start(t, "etcd", "--data-dir="+filepath.Join(p.dir, "etcd"), "--unsafe-no-fsync",
		"--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		"--listen-peer-urls="+peers, "--initial-advertise-peer-urls="+peers, "--initial-cluster=default="+peers)

	port, token := freePort(t), rand.Text()
	p.kubeconfig = p.write(t, "kubeconfig", fmt.Sprintf(`
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%s", certificate-authority: %q}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`, port, p.cert, token))
	start(t, "kube-apiserver", "--etcd-servers="+etcd, "--bind-address=127.0.0.1", "--secure-port="+port,
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", // no endpoint may have that address
		"--tls-cert-file="+p.cert, "--tls-private-key-file="+p.key,
		"--token-auth-file="+p.write(t, "tokens", token+",admin,1,system:masters\n"), "--authorization-mode=RBAC",
		"--service-cluster-ip-range=10.0.0.0/24", "--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file="+p.key, "--service-account-signing-key-file="+p.key,
		"--proxy-client-cert-file="+p.cert, "--proxy-client-key-file="+p.key, "--requestheader-client-ca-file="+p.cert,
		"--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group")
	until(t, func() error {
		_, err := p.try("get", "--raw=/readyz")
		return err
	})

	start(t, "kube-controller-manager", "--kubeconfig="+p.kubeconfig, "--secure-port=0", "--leader-elect=false",
		"--controllers=deployment-controller,replicaset-controller,serviceaccount-controller,horizontal-pod-autoscaler-controller",
		"--horizontal-pod-autoscaler-sync-period=1s")
	return p
}

func (p *plane) makeCertificate(t *testing.T) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	self := &x509.Certificate{
		Subject: pkix.Name{CommonName: "test"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), IsCA: true, BasicConstraintsValid: true,
	}
	cert, err := x509.CreateCertificate(rand.Reader, self, self, key.Public(), key)
	require.NoError(t, err)
	secret, err := x509.MarshalECPrivateKey(key)
	require.NoError(t, err)
	p.cert = p.write(t, "cert", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})))
	p.key = p.write(t, "key", string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: secret})))
}

func (p *plane) write(t *testing.T, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(p.dir, name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// try runs kubectl, and returns what it has printed. A warning is an error.
func (p *plane) try(args ...string) (string, error) {
	own := []string{"--kubeconfig=" + p.kubeconfig, "--cache-dir=" + filepath.Join(p.dir, "cache"), "--warnings-as-errors", "--request-timeout=1m"}
	cmd := command("kubectl", append(own, args...)...)
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	return string(out), unless(err == nil, "kubectl %q: %v: %s", args, err, &complaints)
}

func (p *plane) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	out, err := p.try(args...)
	require.NoError(t, err)
	return out
}

// aggregate has the API server hand the requests for an API to a server on that port.
func (p *plane) aggregate(t *testing.T, group, port string) {
	t.Helper()
	p.kubectl(t, "apply", "-f", p.write(t, group+".yaml", fmt.Sprintf(`
apiVersion: v1
kind: Service
metadata: {name: at-%[2]s, namespace: kube-system}
spec: {type: ExternalName, externalName: localhost}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.%[1]s}
spec:
  group: %[1]s
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {name: at-%[2]s, namespace: kube-system, port: %[2]s}
`, group, port)))
}
