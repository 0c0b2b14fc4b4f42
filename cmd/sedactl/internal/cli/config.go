package cli

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/sedabus/seda/tune/client"
)

// option is a setting of all commands that talk to a server. It comes from its
// flag, else from the environment, else from the configuration file.
type option struct {
	flag, short, env, value, usage string
}

// key is the option's name in the configuration file.
func (o *option) key() string { return strings.ReplaceAll(o.flag, "-", "_") }

const (
	optServer = iota
	optTokenFile
	optCAFile
	optCertFile
	optKeyFile
	optTimeout
	optActor
	optOutput
	optCount
)

var options = [optCount]option{
	optServer:    {"server", "s", "SEDA_SERVER", "http://127.0.0.1:7030", "host:port, http(s)://host:port, unix:/path, or a name from the configuration file"},
	optTokenFile: {"token-file", "", "SEDA_TOKEN_FILE", "", "file with the bearer token"},
	optCAFile:    {"ca-file", "", "SEDA_CA_FILE", "", "certificates to trust instead of the system's"},
	optCertFile:  {"cert-file", "", "SEDA_CERT_FILE", "", "client certificate; needs --key-file"},
	optKeyFile:   {"key-file", "", "SEDA_KEY_FILE", "", "key of the client certificate"},
	optTimeout:   {"timeout", "", "SEDA_TIMEOUT", "10s", "longest wait for an answer, at each of three attempts"},
	optActor:     {"actor", "", "SEDA_ACTOR", "", "who changes something, for the history; default the user's name"},
	optOutput:    {"output", "o", "SEDA_OUTPUT", formTable, "form of the output: table, json or yaml"},
}

const (
	configEnv  = "SEDA_CONFIG"
	configFlag = "config"
)

// addOptions gives the root their flags, which all commands share.
func addOptions(root *cobra.Command) {
	flags := root.PersistentFlags()
	for i := range options {
		o := &options[i]
		flags.StringP(o.flag, o.short, o.value, o.usage+" ["+o.env+"]")
	}
	flags.String(configFlag, "", "configuration file; default sedactl/config.yaml where the user's are ["+configEnv+"]")
}

// configuration is what the options come to.
type configuration struct {
	values [optCount]string
	file   string // "" without one
	names  []string
	unseen error // why it is not known whether there is a file
}

// configure reads flags, environment and file.
func configure(env *Env, cmd *cobra.Command) (*configuration, error) {
	c := &configuration{}
	file, err := c.readFile(env, cmd)
	if err != nil {
		return nil, err
	}
	pick := func(i int, server map[string]string) string {
		o := &options[i]
		if f := cmd.Flags().Lookup(o.flag); f != nil && f.Changed {
			return f.Value.String()
		}
		for _, v := range []string{env.Getenv(o.env), c.path(i, server[o.key()]), c.path(i, file.text[o.key()])} {
			if v != "" {
				return v
			}
		}
		return o.value
	}
	name := pick(optServer, nil)
	if name == "" { // the client would take its default, where another bus may be
		return nil, errors.New("--server is empty: give a value, or leave it out")
	}
	c.warnOfDefault(env, cmd)
	server := file.Servers[name]
	for i := range options {
		c.values[i] = pick(i, server)
	}
	if server != nil {
		c.values[optServer] = c.path(optServer, server[options[optServer].key()])
	}
	if c.values[optActor] == "" {
		c.values[optActor] = userName(env)
	}
	return c, c.addScheme()
}

// addScheme takes host:port for http, but not beside files for TLS: who gives those does not mean to send a token in the clear.
func (c *configuration) addScheme() error {
	server := c.values[optServer]
	if _, port, err := net.SplitHostPort(server); err == nil && strings.Trim(port, "0123456789") == "" {
		address := zoneEscaped(server)
		if c.values[optCAFile] != "" || c.values[optCertFile] != "" {
			return fmt.Errorf("--server is %q, which is without TLS, but there is a --ca-file or --cert-file: say https://%s, or http://%[2]s", server, address)
		}
		c.values[optServer] = "http://" + address
	}
	return nil
}

// warnOfDefault tells that the default server is taken although a file may name another one.
func (c *configuration) warnOfDefault(env *Env, cmd *cobra.Command) {
	if o := &options[optServer]; c.unseen != nil && !cmd.Flags().Changed(o.flag) && env.Getenv(o.env) == "" {
		say(env.Stderr, "sedactl: configuration: %v; going on with %s\n", c.unseen, o.value)
	}
}

// zoneEscaped writes the zone of an address such as [fe80::1%eth0]:7030 as URLs do, unless it is.
func zoneEscaped(address string) string {
	if !strings.HasPrefix(address, "[") || strings.Contains(address, "%25") {
		return address
	}
	return strings.Replace(address, "%", "%25", 1)
}

func userName(env *Env) string {
	for _, name := range []string{"USER", "LOGNAME", "USERNAME"} {
		if v := env.Getenv(name); v != "" {
			return v
		}
	}
	return "sedactl"
}

// settingsFile is the form of the configuration file.
type settingsFile struct {
	Servers map[string]map[string]string `yaml:"servers"`
	Rest    map[string]string            `yaml:",inline"`
	text    map[string]string
}

// readFile reads the configuration file, which need not exist unless it was
// asked for.
func (c *configuration) readFile(env *Env, cmd *cobra.Command) (*settingsFile, error) {
	path, asked := env.Getenv(configEnv), true
	if f := cmd.Flags().Lookup(configFlag); f != nil && f.Changed {
		path = f.Value.String()
	}
	if path == "" {
		path, asked = userConfig(env), false
	}
	s := &settingsFile{}
	raw, err := os.ReadFile(path) //nolint:gosec // the user names the file
	// The home of a service's user may be /dev/null.
	absent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
	if absent && !asked || path == "" {
		return s, nil
	}
	if !asked && outOfReach(path) {
		c.unseen = err
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	c.file = path
	if err := decodeYAML(raw, s); err != nil {
		return nil, fmt.Errorf("configuration %s: %w", path, err)
	}
	s.text = s.Rest
	c.names = slices.Sorted(maps.Keys(s.Servers))
	return s, s.check(path)
}

// outOfReach says that not even the directory of the file can be looked for: the
// home is that of another user, as after su and in containers.
func outOfReach(path string) bool {
	_, err := os.Stat(filepath.Dir(path))
	return errors.Is(err, fs.ErrPermission)
}

// decodeYAML reads the one document of a file, without unknown fields.
func decodeYAML(raw []byte, to any) error {
	d := yaml.NewDecoder(bytes.NewReader(raw))
	d.KnownFields(true)
	err := d.Decode(to)
	if errors.Is(err, io.EOF) {
		return nil
	}
	if wrong, ok := errors.AsType[*yaml.TypeError](err); ok {
		for i, text := range wrong.Errors {
			wrong.Errors[i] = ofYAML(text)
		}
		return errors.New(strings.Join(wrong.Errors, ", "))
	}
	if err != nil {
		return err
	}
	var doc yaml.Node
	return errors.Join(secondDocument(d), yaml.Unmarshal(raw, &doc), nullName(&doc))
}

// secondDocument finds one in what is left of a file. Empty ones do not count: templates often end with ---.
func secondDocument(d *yaml.Decoder) error {
	for {
		var doc yaml.Node
		switch err := d.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case len(doc.Content) > 0 && doc.Content[0].ShortTag() != "!!null":
			return fmt.Errorf("line %d: a second document begins here; the file must hold one", doc.Line)
		}
	}
}

// nullName finds a name, as of a stage that is called null, which the parser passes over with all that is below it.
func nullName(n *yaml.Node) error {
	for i, c := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 && c.ShortTag() == "!!null" {
			return fmt.Errorf("line %d: %q is no name in YAML unless it is in quotes", c.Line, c.Value)
		}
		if err := nullName(c); err != nil {
			return err
		}
	}
	return nil
}

// mistyped is what the parser says of a value that does not fit.
var mistyped = regexp.MustCompile("^(line [0-9]+: )cannot unmarshal !!([a-z]+)( `.*`)? into (.*)$")

// ofYAML takes the types of the code out of what the parser says.
func ofYAML(text string) string {
	text, _, _ = strings.Cut(text, " in type ")
	m := mistyped.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	line, is, value, want := m[1], m[2], m[3], m[4]
	switch {
	case want == "int":
		want = "a whole number"
	case strings.HasPrefix(want, "float"):
		want = "a number"
	case want == "string":
		want = "a text"
	default:
		want = "names with values"
	}
	if value == "" {
		value = map[string]string{"seq": " a list", "map": " names with values"}[is]
	}
	return line + "must be " + want + ", not" + value
}

func (s *settingsFile) check(path string) error {
	known := map[string]bool{}
	for i := range options {
		known[options[i].key()] = true
	}
	var errs []error
	look := func(where string, m map[string]string) {
		for _, k := range slices.Sorted(maps.Keys(m)) {
			if !known[k] {
				errs = append(errs, fmt.Errorf("configuration %s: %s%s is no setting, must be one of %s or servers", path, where, k, strings.Join(slices.Sorted(maps.Keys(known)), ", ")))
			}
		}
	}
	look("", s.Rest)
	for _, name := range slices.Sorted(maps.Keys(s.Servers)) {
		look("servers."+name+".", s.Servers[name])
		if s.Servers[name][options[optServer].key()] == "" {
			errs = append(errs, fmt.Errorf("configuration %s: servers.%s.server is missing", path, name))
		}
	}
	return errors.Join(errs...)
}

// path takes files that the configuration names as relative to it.
func (c *configuration) path(i int, v string) string {
	if i == optServer {
		return c.socket(v)
	}
	if i != optTokenFile && i != optCAFile && i != optCertFile && i != optKeyFile || v == "" || filepath.IsAbs(v) {
		return v
	}
	return filepath.Join(filepath.Dir(c.file), v)
}

// socket does so for a server that is one. An abstract socket, @name, has no path, and unix:7030 is a host with a port.
func (c *configuration) socket(server string) string {
	rest, ok := strings.CutPrefix(server, "unix:")
	file, _, _ := strings.Cut(rest, ":/")
	if !ok || file == "" || file[0] == '/' || file[0] == '@' || filepath.IsAbs(file) || strings.Trim(rest, "0123456789") == "" {
		return server
	}
	dir := filepath.Dir(c.file)
	if dir == "." { // Join would make ./7030 a port
		return server
	}
	return "unix:" + filepath.Join(dir, file) + rest[len(file):]
}

// userConfig is where the configuration is if nobody says so, or "".
func userConfig(env *Env) string {
	dir := env.Getenv("XDG_CONFIG_HOME")
	if runtime.GOOS == "windows" {
		dir = env.Getenv("AppData")
	}
	if home := env.Getenv("HOME"); dir == "" && home != "" {
		dir = filepath.Join(home, ".config")
	}
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, "sedactl", "config.yaml")
}

// connect returns the client that the options describe.
func (c *configuration) connect() (*client.Client, error) {
	cfg := client.Config{Server: c.values[optServer], TokenFile: c.values[optTokenFile]}
	var err error
	if cfg.Timeout, err = time.ParseDuration(c.values[optTimeout]); err != nil || cfg.Timeout <= 0 {
		return nil, fmt.Errorf("--timeout is %q, must be a duration above 0, such as 10s", c.values[optTimeout])
	}
	if cfg.TLS, err = c.tls(); err != nil {
		return nil, err
	}
	cl, err := client.New(cfg)
	if err != nil {
		text := strings.NewReplacer("client: invalid: Config.Server", "--server").Replace(err.Error())
		if len(c.names) > 0 {
			text += ", or be one of " + strings.Join(c.names, ", ") + " from " + c.file
		}
		return nil, errors.New(text)
	}
	return cl, nil
}

// tls returns nil if the system's defaults will do.
func (c *configuration) tls() (*tls.Config, error) {
	ca, cert, key := c.values[optCAFile], c.values[optCertFile], c.values[optKeyFile]
	if ca == "" && cert == "" && key == "" {
		return nil, nil
	}
	t := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		raw, err := os.ReadFile(ca) //nolint:gosec // the user names the file
		if err != nil {
			return nil, fmt.Errorf("--ca-file: %w", err)
		}
		t.RootCAs = x509.NewCertPool()
		if !t.RootCAs.AppendCertsFromPEM(raw) {
			return nil, fmt.Errorf("--ca-file: %s holds no certificate in PEM form", ca)
		}
	}
	if (cert == "") != (key == "") {
		return nil, errors.New("--cert-file and --key-file need each other")
	}
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("--cert-file and --key-file: %w", err)
		}
		t.GetClientCertificate = renewing(&pair, cert, key)
	}
	return t, nil
}

// renewing reads the files again for each connection, since an agent outlives its certificate. While
// they do not go together, as when one has been replaced and not yet the other, the last pair stays.
func renewing(first *tls.Certificate, cert, key string) func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	var last atomic.Pointer[tls.Certificate]
	last.Store(first)
	return func(asked *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if regular(cert) && regular(key) { // a pipe or a terminal would be waited for
			if pair, err := tls.LoadX509KeyPair(cert, key); err == nil {
				last.Store(&pair)
			}
		}
		if pair := last.Load(); asked.SupportsCertificate(pair) == nil {
			return pair, nil
		}
		return new(tls.Certificate), nil // none, as crypto/tls does: a token may do
	}
}

func regular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
