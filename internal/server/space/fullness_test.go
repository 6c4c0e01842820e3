package space

import "testing"

func TestFullness(t *testing.T) {
	for _, c := range []struct {
		was  fullness
		used int64
		want fullness
	}{
		{roomy, 0, roomy}, {roomy, 79, roomy}, {roomy, 80, filling}, {roomy, 95, nearlyFull}, {roomy, 200, nearlyFull},
		{filling, 94, filling}, {filling, 95, nearlyFull}, {filling, 75, filling}, {filling, 74, roomy},
		{nearlyFull, 90, nearlyFull}, {nearlyFull, 89, filling}, {nearlyFull, 74, roomy},
	} {
		if got := c.was.next(c.used, 100); got != c.want {
			t.Errorf("from %d with %d of 100: %d, want %d", c.was, c.used, got, c.want)
		}
	}
	if roomy.next(1<<62, -1) != roomy {
		t.Error("warned without a quota")
	}
	if nearlyFull.next(1<<61, 1<<62) != roomy {
		t.Error("numbers wrap")
	}
}
