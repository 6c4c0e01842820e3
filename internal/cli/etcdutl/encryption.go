package etcdutl

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"keelson/internal/ops/reencrypt"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
)

func encryptionCommand(u *utl) *cobra.Command {
	keygen := &cobra.Command{
		Use:   "keygen",
		Short: "Generates a key for --encryption-key",
		Long: `Prints a new random key as a line for the key file, in the form ID:BASE64. The
first key in the file encrypts new data; all of its keys can decrypt.`,
		Example: "  etcdutl encryption keygen > /etc/keelson/keys && chmod 0400 /etc/keelson/keys",
		Args:    cobra.NoArgs,
		RunE: u.body(func(context.Context, []string) error {
			line, err := keyring.NewKeyLine(u.Clock, rand.Reader)
			if err == nil {
				_, err = fmt.Fprintln(u.Stdout, line)
			}
			return err
		}),
	}
	var walDir string
	status := &cobra.Command{
		Use:   "status <data-dir>",
		Short: "Shows how much of a data directory is encrypted, and with which key",
		Long: `Shows how much of a data directory is encrypted, and with which key. This does
not require the key, and works while the member is running.`,
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(_ context.Context, args []string) error {
			show, err := u.printer()
			if err != nil {
				return err
			}
			s, err := u.encryptionStatus(datadir.Of(args[0], walDir))
			if err != nil {
				return err
			}
			return show(s)
		}),
	}
	status.Flags().StringVar(&walDir, "wal-dir", "", "Path to the WAL directory, if it is outside the data directory")
	cmd := &cobra.Command{Use: "encryption <subcommand>", Short: "Manages encryption at rest"}
	cmd.AddCommand(keygen, status)
	return cmd
}

// encryptionStatus is the result of `encryption status`. Its field names match those in etcdctl.
type encryptionStatus struct {
	State          string    `json:"state"`
	Source         string    `json:"source"`
	KeyID          string    `json:"key_id"`
	Keys           []dataKey `json:"keys"` // oldest first
	EncryptedBytes int64     `json:"encrypted_bytes"`
	PlaintextBytes int64     `json:"plaintext_bytes"`
	PlaintextFiles int64     `json:"plaintext_files"`
}

type dataKey struct {
	Number      uint32            `json:"number"`
	AgeSeconds  int64             `json:"age_seconds"`
	Age         string            `json:"-"`
	Files       int64             `json:"files"`
	Bytes       int64             `json:"bytes"`
	Annotations map[string][]byte `json:"annotations,omitempty"` // set by the KMS plugin
}

func (u *utl) encryptionStatus(p datadir.Dirs) (s encryptionStatus, err error) {
	entries, err := keyring.Describe(u.FS, p.Member)
	if err != nil {
		return s, err
	}
	uses, err := reencrypt.Look(u.FS, p)
	if err != nil {
		return s, err
	}
	originals := reencrypt.Originals(u.FS, p)
	s.PlaintextFiles, s.PlaintextBytes = uses[0].Files+originals.Files, uses[0].Bytes+originals.Bytes
	s.EncryptedBytes = uses.Sum(func(number uint32) bool { return number != 0 }).Bytes
	now := u.Clock.Now()
	for _, e := range entries {
		use := uses[e.Number]
		s.Source, s.KeyID = e.Source, e.Key
		s.Keys = append(s.Keys, dataKey{
			e.Number,
			int64(now.Sub(e.Created).Seconds()),
			humanize.RelTime(e.Created, now, "old", "in the future"),
			use.Files,
			use.Bytes,
			e.Annotations,
		})
	}
	switch {
	case s.EncryptedBytes == 0:
		s.State = "off"
	case uses[0].Files == 0:
		s.State = "encrypted"
	default:
		s.State = fmt.Sprintf("in part (%d %%)", 100*s.EncryptedBytes/(s.EncryptedBytes+s.PlaintextBytes))
	}
	return s, nil
}

func (s encryptionStatus) table() (header, row []string) {
	key, newest, left := "-", "-", "-"
	if n := len(s.Keys); n > 0 {
		key, newest = s.KeyID, s.Keys[n-1].Age
	}
	if s.PlaintextFiles > 0 {
		left = fmt.Sprintf("%d files, %s", s.PlaintextFiles, humanize.Bytes(uint64(s.PlaintextBytes)))
	}
	encrypted := humanize.Bytes(uint64(s.EncryptedBytes))
	total := humanize.Bytes(uint64(s.EncryptedBytes + s.PlaintextBytes))
	header = []string{"STATE", "KEY", "DATA KEYS", "NEWEST", "ENCRYPTED", "PLAINTEXT LEFT"}
	return header, []string{s.State, key, fmt.Sprint(len(s.Keys)), newest, encrypted + " of " + total, left}
}

// lines returns the status in the simple output format: the table row, followed by the data keys.
func (s encryptionStatus) lines() string {
	var b strings.Builder
	header, row := s.table()
	for i, name := range header {
		fmt.Fprintf(&b, "%-15s %s\n", strings.ToLower(name)+":", row[i])
	}
	for _, k := range s.Keys {
		fmt.Fprintf(
			&b,
			"%-15s %s, %d files, %s, protected by %s\n",
			fmt.Sprintf("data key %d:", k.Number),
			k.Age,
			k.Files,
			humanize.Bytes(uint64(k.Bytes)),
			s.Source,
		)
		for _, name := range slices.Sorted(maps.Keys(k.Annotations)) {
			fmt.Fprintf(&b, "%-15s %s=%q\n", "", name, k.Annotations[name])
		}
	}
	return b.String()
}

func (s encryptionStatus) fields() []field {
	all := []field{
		{"State", s.State}, {"Source", s.Source}, {"KeyID", s.KeyID},
		{"EncryptedBytes", s.EncryptedBytes}, {"PlaintextBytes", s.PlaintextBytes}, {"PlaintextFiles", s.PlaintextFiles},
	}
	for _, k := range s.Keys {
		all = append(
			all,
			field{"DataKey", k.Number},
			field{"AgeSeconds", k.AgeSeconds},
			field{"Files", k.Files},
			field{"Bytes", k.Bytes},
		)
		for _, name := range slices.Sorted(maps.Keys(k.Annotations)) {
			all = append(all, field{"Annotation " + name, fmt.Sprintf("%q", k.Annotations[name])})
		}
	}
	return all
}
