// Package tlsconf builds TLS configurations from certificate files. A member has one [Side] for
// clients and one for peers, and each Side can both accept and dial connections.
//
// The rules match etcd's. Certificates, keys and the revocation list are reloaded for each
// handshake. Client certificates are required if a CA file or client-cert-auth is set. Allowed common
// names and host names apply to both incoming and outgoing connections. Some listeners also call
// [Side.CheckAddress] to match a certificate against the client's address. [SelfSigned] generates a
// certificate for --auto-tls. Error messages and log lines match etcd's, because tests and people
// search for them.
//
// Unlike etcd, a Side can also follow changes to its CA file, if its owner calls [Side.Refresh] every
// second. When the CAs or the revocation list change, Refresh verifies the connections registered with
// [Side.Track] again. It closes untrusted client connections over ten seconds. Untrusted peer
// connections only appear in [Side.Status], because a wrong file must not cost the quorum. Each
// connection counts under the certificate of its own handshake. [Side.StillTrusts] applies the same
// check to credentials that outlive their connection.
//
// Package httpserver performs the handshakes and enforces their timeouts, package rafthttp does the
// dialing, and package caller maps a common name to a user.
//
// Certificate, key and CA files larger than 1 MiB are rejected. The package starts no goroutines,
// and a Side is safe for concurrent use.
package tlsconf
