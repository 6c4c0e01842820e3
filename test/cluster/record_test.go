package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"keelson/internal/testing/consistency"
)

// recordFile is the name of a record in its directory.
const recordFile = "record.json"

// saveRecord writes a record into dir.
func saveRecord(r *consistency.Record, dir string) error {
	b, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, recordFile), b, 0o644)
}

func loadRecord(dir string) (*consistency.Record, error) {
	b, err := os.ReadFile(filepath.Join(dir, recordFile))
	if err != nil {
		return nil, err
	}
	r := new(consistency.Record)
	return r, json.Unmarshal(b, r)
}

// TestSaved checks a kept record again.
func TestSaved(t *testing.T) {
	dir := os.Getenv("KEELSON_CLUSTER_CHECK")
	if dir == "" {
		t.Skip("checks a saved history again, only if KEELSON_CLUSTER_CHECK names one")
	}
	r, err := loadRecord(dir)
	if err != nil {
		t.Fatal(err)
	}
	v := consistency.Check(r, dir)
	t.Log(v.Summary(r))
	if len(v.Problems) > 0 {
		t.Errorf("the recorded history has problems: %s", v)
	}
}
