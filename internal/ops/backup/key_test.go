package backup

import (
	"strings"
	"testing"
)

func TestParseRestoreKey(t *testing.T) {
	member, restore, err := GenerateKeys(nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ParseRestoreKey(restore); err != nil {
		t.Errorf("a restore key: got %v, want no error", err)
	}
	for name, content := range map[string]string{
		"a member key": string(member), "no content": "", "other text": "hunter2",
		"a key that is too long": string(restore) + strings.Repeat("\n", maxKeyFileBytes),
	} {
		_, err := ParseRestoreKey([]byte(content))
		if err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want an error that does not quote the content", name, err)
		}
	}
}
