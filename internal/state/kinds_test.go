package state

import (
	"testing"

	"keelson/internal/base/wire"
)

// TestEveryKindHasItsRow checks that the kinds table is complete, because a missing row would stop the member.
func TestEveryKindHasItsRow(t *testing.T) {
	known := 0
	for k := wire.Kind(-1); k < 10_000; k++ {
		rules := RulesOf(k)
		switch {
		case k.Known() == (rules == &unknown):
			t.Errorf("kind %d, %s: known in package wire %v, here %v", k, k, k.Known(), rules != &unknown)
		case rules.run == nil:
			t.Errorf("%s: the rules have no run function", k)
		case rules.decode == nil && rules.may != nil:
			t.Errorf("%s: its permissions are checked, but it is not decoded", k)
		}
		if k.Known() {
			known++
		}
	}
	if known == 0 {
		t.Error("no kind is known")
	}
}
