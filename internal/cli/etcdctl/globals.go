package etcdctl

import (
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const defaultEndpoint = "127.0.0.1:2379"

// globals are the flags that every command inherits.
type globals struct {
	endpoints         []string
	writeOut          string
	hex               bool
	debug             bool
	dialTimeout       time.Duration
	commandTimeout    time.Duration
	keepAliveTime     time.Duration
	keepAliveTimeout  time.Duration
	maxRequestBytes   int
	maxRecvBytes      int
	insecureTransport bool
	insecureSkip      bool
	cert, key, caCert string
	certsDir          string
	user, password    string
	token             string
	discoverySRV      string
	discoverySRVName  string
	insecureDiscovery bool
}

func (g *globals) register(fs *pflag.FlagSet) {
	fs.StringSliceVar(&g.endpoints, "endpoints", []string{defaultEndpoint}, "gRPC endpoints to connect to")
	fs.StringVarP(
		&g.writeOut,
		"write-out",
		"w",
		"simple",
		"output format: fields, json, protobuf, simple or table (get also supports yaml)",
	)
	fs.BoolVar(&g.hex, "hex", false, "print byte strings and IDs in hexadecimal")
	fs.BoolVar(&g.debug, "debug", false, "print the settings and the gRPC log to stderr")
	fs.DurationVar(&g.dialTimeout, "dial-timeout", 2*time.Second, "timeout for connecting and authenticating")
	fs.DurationVar(&g.commandTimeout, "command-timeout", 5*time.Second, "timeout for short-running commands")
	fs.DurationVar(&g.keepAliveTime, "keepalive-time", 2*time.Second, "interval between keepalive pings")
	fs.DurationVar(&g.keepAliveTimeout, "keepalive-timeout", 6*time.Second, "timeout for keepalive pings")
	fs.IntVar(&g.maxRequestBytes, "max-request-bytes", 0, "maximum request size in bytes (0 means 2 MiB)")
	fs.IntVar(&g.maxRecvBytes, "max-recv-bytes", 0, "maximum response size in bytes (0 means 2 GiB)")
	fs.BoolVar(&g.insecureTransport, "insecure-transport", true,
		"connect without TLS unless an https endpoint or a TLS flag requires it")
	fs.BoolVar(&g.insecureSkip, "insecure-skip-tls-verify", false, "accept any server certificate (for testing only)")
	fs.StringVar(&g.cert, "cert", "", "client certificate file")
	fs.StringVar(&g.key, "key", "", "client key file")
	fs.StringVar(&g.caCert, "cacert", "", "CA bundle for verifying server certificates")
	fs.StringVar(&g.certsDir, "certs-dir", "",
		"directory with ca.crt, tls.crt and tls.key, instead of --cacert, --cert and --key")
	fs.StringVar(&g.user, "user", "", "name[:password] to authenticate as (prompts if the password is omitted)")
	fs.StringVar(&g.password, "password", "", "password to authenticate with (if set, --user must not include one)")
	fs.StringVar(&g.token, "auth-jwt-token", "", "JWT to authenticate with, instead of a user name and password")
	fs.StringVarP(&g.discoverySRV, "discovery-srv", "d", "", "domain whose DNS SRV records list the endpoints")
	fs.StringVar(&g.discoverySRVName, "discovery-srv-name", "", "suffix of the SRV service name")
	fs.BoolVar(&g.insecureDiscovery, "insecure-discovery", true, "accept SRV records for endpoints without TLS")
}

// registerCompletions registers values for shell completion.
func registerCompletions(root *cobra.Command) {
	must(
		root.RegisterFlagCompletionFunc("write-out", fixedValues("fields", "json", "protobuf", "simple", "table", "yaml")),
	)
}

func fixedValues(values ...string) cobra.CompletionFunc {
	return cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
}

// must panics on errors that only a bug can cause.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
