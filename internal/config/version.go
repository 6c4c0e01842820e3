package config

import "fmt"

// Version is the etcd version that Keelson is compatible with. Clients and tools read it from --version,
// /version and the Status RPC, and base their behavior on it.
const Version = "3.7.5"

// KeelsonVersion is the version of Keelson itself. It is sent in VersionHeader, which etcd's clients
// ignore.
const KeelsonVersion = "0.1.0"

// VersionHeader carries KeelsonVersion in /version responses and in the trailers of the Status RPC.
const VersionHeader = "X-Keelson-Version"

// StorageProblemHeader is present in a /readyz response only if the storage check failed. It holds the reason.
const StorageProblemHeader = "X-Keelson-Storage-Problem"

// AuthFileTrailer is the trailer of an AuthStatus response that says whether --auth-file is in force. It is absent
// without that flag.
const AuthFileTrailer = "X-Keelson-Auth-File-Bin"

// ProblemTrailer is the trailer of a Status response that has the text of each of the member's problems. The -Bin
// suffix makes gRPC accept any characters.
const ProblemTrailer = "X-Keelson-Trouble-Bin"

// Build describes the binary. The linker and the runtime determine it.
type Build struct {
	GitSHA    string
	GoVersion string
	OS, Arch  string
}

// VersionText returns the output of --version.
func (b Build) VersionText() string {
	return fmt.Sprintf("etcd Version: %s\nGit SHA: %s\nGo Version: %s\nGo OS/Arch: %s/%s\nKeelson Version: %s\n",
		Version, b.GitSHA, b.GoVersion, b.OS, b.Arch, KeelsonVersion)
}

// CheckArch returns a message for an untested architecture. The caller should print the message to stdout
// either way. The ok result reports whether the process may continue, which on such an architecture requires
// ETCD_UNSUPPORTED_ARCH to allow it.
func CheckArch(arch string, environ []string) (line string, ok bool) {
	switch arch {
	case "amd64", "arm64", "ppc64le", "s390x":
		return "", true
	}
	if getenv(environ, "ETCD_UNSUPPORTED_ARCH") == arch {
		return fmt.Sprintf("running etcd on unsupported architecture %q since ETCD_UNSUPPORTED_ARCH is set\n", arch), true
	}
	return fmt.Sprintf("etcd on unsupported platform without ETCD_UNSUPPORTED_ARCH=%s set\n", arch), false
}

// SubCommand reports whether the first argument selects a program other than the server.
func SubCommand(args []string) bool {
	return len(args) > 0 && (args[0] == "gateway" || args[0] == "grpc-proxy")
}
