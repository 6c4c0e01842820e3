package etcdctl

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	keelsonv1 "keelson/api/keelson/v1"
)

func encryptionCommand(c *ctl) *cobra.Command {
	var cluster bool
	status := operationsCommand(
		c,
		"status",
		"Shows how much data is encrypted, and with which key",
		"encryption",
		&cluster,
		func(ctx context.Context, o keelsonv1.OperationsClient, endpoint string) (encryptionStatus, error) {
			s, err := o.EncryptionStatus(ctx, &keelsonv1.EncryptionStatusRequest{})
			return encryptionStatus{endpoint, s}, err
		},
		func(all []encryptionStatus) error { return c.out.print(encryptionResult(all)) },
	)
	rotate := operationsCommand(c, "rotate", "Re-encrypts all files with a new data key", "encryption", &cluster,
		func(ctx context.Context, o keelsonv1.OperationsClient, endpoint string) (rotation, error) {
			r, err := o.RotateKeys(ctx, &keelsonv1.RotateKeysRequest{})
			return rotation{endpoint, r}, err
		}, func(all []rotation) error { return c.out.print(rotationResult(all)) })
	cmd := group("encryption <subcommand>", "Manages encryption at rest", status, rotate)
	cmd.PersistentFlags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	return cmd
}

type encryptionStatus struct {
	Endpoint string
	Status   *keelsonv1.EncryptionStatusResponse
}

type encryptionResult []encryptionStatus

// value replaces the numeric states with their names, which are more readable.
func (a encryptionResult) value() any {
	type status struct {
		State string `json:"state"`
		*keelsonv1.EncryptionStatusResponse
	}
	type one struct {
		Endpoint string
		Status   status
	}
	var all []one
	for _, s := range a {
		all = append(all, one{s.Endpoint, status{s.Status.State.String(), s.Status}})
	}
	return all
}

func (a encryptionResult) simple(w *simpleWriter) {
	header, rows := a.table()
	w.columns(append([][]string{header}, rows...))
	for _, one := range a {
		if why := one.Status.SourceError; why != "" {
			w.printf("\n%s would fail to restart: %s\n", one.Endpoint, why)
		}
	}
}

// The table method returns a table that fits in 80 columns, unless a member reports a problem.
func (a encryptionResult) table() (header []string, rows [][]string) {
	for _, one := range a {
		s := one.Status
		total := uint64(s.EncryptedBytes + s.PlaintextBytes)
		row := []string{
			one.Endpoint, strings.ToLower(s.State.String()),
			fmt.Sprintf("%d %% of %s", uint64(s.EncryptedBytes)*100/max(total, 1), humanize.Bytes(total)), "-", "-", "-",
		}
		switch {
		case s.OutdatedBytes > 0:
			row[3] = timeLeft(s.OutdatedBytes)
		case s.State == keelsonv1.EncryptionStatusResponse_ENCRYPTED && s.PlaintextFiles > 0:
			row[3] = "delete unused files" // from an adoption, a repair or a recovery
		}
		if s.DataKeys > 0 {
			row[4], row[5] = s.KeyId, shortAge(s.NewestDataKeySeconds)+" old"
		}
		if s.SourceError != "" {
			row[4] += " (unavailable)"
		}
		rows = append(rows, row)
	}
	return []string{"ENDPOINT", "STATE", "ENCRYPTED", "LEFT", "KEY", "DATA KEY"}, rows
}

// timeLeft estimates how long a member needs to rewrite the given number of bytes, at its limit of 64 MB/s.
func timeLeft(bytes int64) string {
	if seconds := bytes / (64 << 20); seconds >= 60 {
		return shortAge(seconds)
	}
	return "< 1 min"
}

// shortAge formats a number of seconds using a single unit, such as "3 h".
func shortAge(seconds int64) string {
	d := time.Duration(seconds) * time.Second
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d d", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%d min", d/time.Minute)
	}
	return fmt.Sprintf("%d s", seconds)
}

func (a encryptionResult) fields(w *fieldsWriter) {
	for _, one := range a {
		s := one.Status
		w.quoted("Endpoint", one.Endpoint)
		w.id("MemberID", s.MemberId)
		w.quoted("State", s.State.String())
		w.quoted("Source", s.Source)
		w.quoted("KeyID", s.KeyId)
		w.quoted("SourceError", s.SourceError)
		w.field("DataKeys", s.DataKeys)
		w.field("NewestDataKeySeconds", s.NewestDataKeySeconds)
		w.field("EncryptedBytes", s.EncryptedBytes)
		w.field("PlaintextBytes", s.PlaintextBytes)
		w.field("PlaintextFiles", s.PlaintextFiles)
		w.field("OutdatedBytes", s.OutdatedBytes)
		w.blank()
	}
}

type rotation struct {
	Endpoint string
	Rotation *keelsonv1.RotateKeysResponse
}

type rotationResult []rotation

func (a rotationResult) value() any { return a }

func (a rotationResult) simple(w *simpleWriter) {
	for _, one := range a {
		w.printf("%s is re-encrypting all files with the new data key %d\n", one.Endpoint, one.Rotation.DataKey)
	}
}

func (a rotationResult) table() (header []string, rows [][]string) {
	for _, one := range a {
		rows = append(rows, []string{one.Endpoint, fmt.Sprint(one.Rotation.DataKey)})
	}
	return []string{"ENDPOINT", "DATA KEY"}, rows
}

func (a rotationResult) fields(w *fieldsWriter) {
	for _, one := range a {
		w.quoted("Endpoint", one.Endpoint)
		w.id("MemberID", one.Rotation.MemberId)
		w.field("DataKey", one.Rotation.DataKey)
		w.blank()
	}
}
