package etcdutl

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"keelson/internal/config/tlsconf"
)

func (u *utl) certsCommand() *cobra.Command {
	a := tlsconf.Authority{FS: u.FS, Clock: u.Clock}
	cmd := &cobra.Command{
		Use:   "certs <member=host[,host...]|user>...",
		Short: "Makes certificates to try TLS with",
		Long: "Makes a certificate authority, ca.crt and ca.key, and with it NAME.crt and NAME.key for each name. A name with hosts is a\n" +
			"member's, at these names or addresses and at localhost. Others are users'. An authority that is there is used again, and\n" +
			"certificates of the same names are replaced. Its key has no password: for production use the authority that you have.",
		Example: "  etcdutl certs m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 root",
		Args:    cobra.MinimumNArgs(1),
		RunE: u.body(func(_ context.Context, args []string) error {
			for _, arg := range args {
				name, list, member := strings.Cut(arg, "=")
				if name == "" || name == "ca" || strings.ContainsAny(name, `/\`) || member && list == "" {
					return failf(exitArguments, "%q is neither a user nor member=host", arg)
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
	cmd.Flags().StringVar(&a.Dir, "dir", "certs", "directory of the files")
	cmd.Flags().IntVar(&a.Days, "days", 365, "how long they are valid")
	if err := cmd.MarkFlagDirname("dir"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}
