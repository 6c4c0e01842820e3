// Package tlsconf creates TLS configurations from certificate files: a Side for clients and a Side
// for other members, each for both directions.
//
// The rules are those of etcd. Certificates, keys and the list of revoked certificates are read
// again for each handshake, CA files once. With a CA file or client-cert-auth, client certificates
// are required. Allowed common names and host names apply in both directions. On some listeners
// CheckAddress compares the names in a certificate with the client's address. SelfSigned creates
// missing certificates. Texts of errors and log lines are etcd's, because tests and people search
// for them.
//
// Not here: the use of each side, handshakes and their time limit (web), dialling (peer), and the
// meaning of a common name (package caller).
//
// Files above 1 MiB are refused. The package has no goroutines. Its functions are called
// concurrently during handshakes.
package tlsconf
