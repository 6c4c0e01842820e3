package etcdctl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
)

// maxCallersShown is how many callers a row names. The JSON output has more.
const maxCallersShown = 2

func tlsCommand(c *ctl) *cobra.Command {
	var cluster bool
	status := operationsCommand(c, "status", "Shows certificates, trusted CAs, and who uses each CA", "tls", &cluster,
		func(ctx context.Context, o keelsonv1.OperationsClient, endpoint string) (tlsStatus, error) {
			s, err := o.TLSStatus(ctx, &keelsonv1.TLSStatusRequest{})
			return tlsStatus{endpoint, s}, err
		},
		func(all []tlsStatus) error {
			slices.SortStableFunc(all, func(a, b tlsStatus) int { return cmp.Compare(a.member(), b.member()) })
			return c.out.print(tlsResult(all))
		},
	)
	cmd := group("tls <subcommand>", "Inspects the members' certificates and trusted CAs", status)
	cmd.PersistentFlags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	return cmd
}

type tlsStatus struct {
	Endpoint string
	Status   *keelsonv1.TLSStatusResponse
}

func (s tlsStatus) member() string { return safetext.Escape(cmp.Or(s.Status.MemberName, s.Endpoint)) }

// expiry formats the day on which a certificate expires. The member's clock decides whether that has happened.
func (s tlsStatus) expiry(c *keelsonv1.TLSCertificate) string {
	day := time.UnixMilli(c.GetExpiresUnixMs()).UTC().Format(time.DateOnly)
	if c.GetExpiresUnixMs() <= s.Status.UnixMs {
		return day + " (expired)"
	}
	return day
}

type tlsResult []tlsStatus

func (a tlsResult) value() any { return a }

func (a tlsResult) simple(w *simpleWriter) {
	var own [][]string
	var notes []string
	for _, one := range a {
		if len(one.Status.Sides) == 0 {
			notes = append(notes, one.member()+" does not use TLS.")
		}
		for _, side := range one.Status.Sides {
			for _, c := range side.Certificates {
				issuer := certificateLabel(c.Issuer, c.IssuerFingerprint)
				name := certificateLabel(c.Name, c.Fingerprint)
				own = append(own, []string{one.member(), side.Name, name, one.expiry(c), issuer})
			}
			notes = append(notes, tlsNotes(one.member(), side)...)
		}
	}
	separator := ""
	if len(own) > 0 {
		w.columns(append([][]string{{"MEMBER", "SIDE", "CERTIFICATE", "EXPIRES", "ISSUED BY"}}, own...))
		separator = "\n"
	}
	header, rows := a.table()
	if len(rows) > 0 {
		w.printf("%s", separator)
		w.columns(append([][]string{header}, rows...))
		separator = "\n"
	}
	if len(notes) > 0 {
		w.printf("%s%s\n", separator, strings.Join(notes, "\n"))
	}
}

// tlsNotes describes what is wrong on one side of a member.
func tlsNotes(member string, side *keelsonv1.TLSSide) (notes []string) {
	for _, f := range side.Failures {
		notes = append(notes, safetext.Escape(
			fmt.Sprintf("%s, %s side: cannot load %s (%s), so %s.", member, side.Name, f.File, f.Error, f.Effect)))
	}
	outcome := "Its connections are being closed."
	if side.Name == "peer" {
		outcome = "It stays connected, but cannot reconnect."
	}
	for _, c := range side.Untrusted.GetCallers() {
		notes = append(notes, safetext.Escape(fmt.Sprintf("%s, %s side: the certificate of %s is %s. %s",
			member, side.Name, callerLabel(c), c.Reason, outcome)))
	}
	return notes
}

func (a tlsResult) table() (header []string, rows [][]string) {
	for _, one := range a {
		for _, side := range one.Status.Sides {
			for _, ca := range side.TrustedCas {
				c := ca.Certificate
				name := certificateLabel(c.GetName(), c.GetFingerprint())
				connections := connectionsLabel(ca.Connections)
				rows = append(rows, []string{one.member(), side.Name, name, one.expiry(c), connections})
			}
		}
	}
	return []string{"MEMBER", "SIDE", "TRUSTED CA", "EXPIRES", "CONNECTIONS"}, rows
}

// certificateLabel adds the start of a fingerprint to a name, because an old CA and a new one often share their name.
func certificateLabel(name, fingerprint string) string {
	return safetext.Escape(strings.TrimSpace(fmt.Sprintf("%s %.6s", name, fingerprint)))
}

func callerLabel(c *keelsonv1.TLSCaller) string { return strings.TrimSpace(c.Name + " " + c.Address) }

func connectionsLabel(all *keelsonv1.TLSConnections) string {
	var names []string
	for i, c := range all.GetCallers() {
		if i == maxCallersShown {
			names = append(names, "...")
			break
		}
		names = append(names, safetext.Escape(callerLabel(c)))
	}
	if len(names) == 0 {
		return "0"
	}
	return fmt.Sprintf("%d (%s)", all.Count, strings.Join(names, ", "))
}

func (a tlsResult) fields(w *fieldsWriter) {
	certificate := func(role string, c *keelsonv1.TLSCertificate) {
		w.quoted(role, c.GetName())
		w.quoted("File", c.GetFile())
		w.quoted("Fingerprint", c.GetFingerprint())
		w.field("ExpiresUnixMs", c.GetExpiresUnixMs())
	}
	for _, one := range a {
		w.quoted("Endpoint", one.Endpoint)
		w.id("MemberID", one.Status.MemberId)
		for _, side := range one.Status.Sides {
			w.quoted("Side", side.Name)
			for _, c := range side.Certificates {
				certificate("Certificate", c)
			}
			for _, ca := range side.TrustedCas {
				certificate("TrustedCA", ca.Certificate)
				w.field("Connections", ca.Connections.GetCount())
			}
			w.field("UntrustedConnections", side.Untrusted.GetCount())
			for _, f := range side.Failures {
				w.quoted("FailedFile", f.File)
				w.quoted("Error", f.Error)
			}
		}
		w.blank()
	}
}
