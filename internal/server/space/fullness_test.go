package space

import "testing"

func TestFullness(t *testing.T) {
	for _, c := range []struct {
		was  fullness
		used int64
		want fullness
	}{
		{belowWarning, 0, belowWarning},
		{belowWarning, 79, belowWarning},
		{belowWarning, 80, filling},
		{belowWarning, 95, nearlyFull},
		{belowWarning, 200, nearlyFull},
		{filling, 94, filling}, {filling, 95, nearlyFull}, {filling, 75, filling}, {filling, 74, belowWarning},
		{nearlyFull, 90, nearlyFull}, {nearlyFull, 89, filling}, {nearlyFull, 74, belowWarning},
	} {
		if got := c.was.next(c.used, 100); got != c.want {
			t.Errorf("from %d with %d of 100: %d, want %d", c.was, c.used, got, c.want)
		}
	}
	if belowWarning.next(1<<62, -1) != belowWarning {
		t.Error("the fullness level rose without a quota, want belowWarning")
	}
	if nearlyFull.next(1<<61, 1<<62) != belowWarning {
		t.Error("the level at half of a huge quota is not belowWarning; the arithmetic may overflow")
	}
}
