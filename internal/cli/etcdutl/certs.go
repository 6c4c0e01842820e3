package etcdutl

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"keelson/internal/config/tlsconf"
)

func certsCommand(u *utl) *cobra.Command {
	a := tlsconf.Authority{FS: u.FS, Clock: u.Clock}
	cmd := &cobra.Command{
		Use:   "certs <member=host[,host...]|user>...",
		Short: "Generates TLS certificates for testing",
		Long: `Creates a certificate authority (ca.crt and ca.key) and uses it to issue
NAME.crt and NAME.key for each argument. NAME=HOSTS issues a member certificate
that is valid for those hosts and for localhost. A bare NAME issues a client
certificate for that user. An existing CA is reused, and existing certificates
with the same names are replaced.

The CA's key is not protected by a password, so use your own CA in production.`,
		Example: "  etcdutl certs m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 root",
		Args:    cobra.MinimumNArgs(1),
		RunE: u.body(func(_ context.Context, args []string) error {
			for _, arg := range args {
				name, list, member := strings.Cut(arg, "=")
				if name == "" || name == "ca" || strings.ContainsAny(name, `/\`) || member && list == "" {
					return failf(exitArguments, "invalid argument %q: expected USER or MEMBER=HOST[,HOST...]", arg)
				}
				var hosts []string
				if member {
					hosts = append(strings.Split(list, ","), "localhost", "127.0.0.1")
				}
				if err := a.Issue(name, hosts...); err != nil {
					return err
				}
				fmt.Fprintf(u.Stdout, "%s.crt, %[1]s.key\n", path.Join(a.Dir, name))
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
