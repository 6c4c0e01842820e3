package etcdutl

import (
	"context"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
)

func certsCommand(u *utl) *cobra.Command {
	a := tlsconf.Authority{FS: u.FS, Clock: u.Clock}
	cmd := &cobra.Command{
		Use:   "certs <member=host[,host...]|user>...",
		Short: "Generates a CA and TLS certificates for members and users",
		Long: `Creates a certificate authority (ca.crt and ca.key), and a subdirectory NAME for
each argument. NAME=HOSTS issues a member certificate that is valid for those
hosts and for localhost. A bare NAME issues a client certificate for that user.
An existing CA is reused, and existing certificates with the same names are
replaced.

Each subdirectory holds tls.crt, tls.key and a copy of ca.crt. Copy it to the
member or user that it belongs to, and pass it to etcd or etcdctl as
--certs-dir. Keep ca.key to yourself: it is needed only to issue certificates.

The CA's key is not protected by a password, so use your own CA in production.`,
		Example: "  etcdutl certs m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 root",
		Args:    cobra.MinimumNArgs(1),
		RunE: u.body(func(_ context.Context, args []string) error {
			for _, arg := range args {
				name, list, member := strings.Cut(arg, "=")
				reserved := slices.Contains([]string{"", ".", "..", "ca", config.CAFileName, tlsconf.CAKeyFileName}, name)
				// A bare IP address is surely meant as a member, but would get a user's certificate.
				bareAddress := !member && net.ParseIP(name) != nil
				if reserved || bareAddress || strings.ContainsAny(name, `/\`) || member && list == "" {
					return failf(exitArguments, "invalid argument %q: expected USER or MEMBER=HOST[,HOST...]", arg)
				}
				var hosts []string
				use := "etcdctl --certs-dir, as user " + name
				if member {
					use = "etcd --certs-dir on " + list
					hosts = append(strings.Split(list, ","), "localhost", "127.0.0.1")
				}
				if err := a.Issue(name, hosts...); err != nil {
					return err
				}
				fmt.Fprintf(u.Stdout, "%s: for %s\n", path.Join(a.Dir, name), use)
			}
			return nil
		}),
	}
	cmd.Flags().StringVar(&a.Dir, "dir", "certs", "Directory to write the files to")
	cmd.Flags().IntVar(&a.Days, "days", 365, "Validity of the certificates, in days")
	if err := cmd.MarkFlagDirname("dir"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}
