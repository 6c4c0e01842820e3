package main

import (
	"strings"
	"testing"
)

func TestSummary(t *testing.T) {
	for _, test := range []struct {
		name, events string
		want         []string
	}{
		{
			name: "a parent of skipped subtests has not passed",
			events: `{"Action":"run","Package":"p","Test":"TestA/x"}
{"Action":"output","Package":"p","Test":"TestA/x","Output":"    a_test.go:7: needs root\n"}
{"Action":"skip","Package":"p","Test":"TestA/x"}
{"Action":"pass","Package":"p","Test":"TestA"}
{"Action":"pass","Package":"p","Test":"TestB"}
{"Action":"pass","Package":"p"}`,
			want: []string{"Skipped (1): needs root\n    p TestA/x", "1 passed, 0 failed, 1 skipped"},
		},
		{
			name: "a failing subtest counts once",
			events: `{"Action":"output","Package":"p","Test":"TestA/x","Output":"    a_test.go:7: got 1, want 2\n"}
{"Action":"fail","Package":"p","Test":"TestA/x"}
{"Action":"fail","Package":"p","Test":"TestA"}
{"Action":"fail","Package":"p"}`,
			want: []string{"got 1, want 2", "Failed (1):\n    p TestA/x"},
		},
		{
			name: "a build failure",
			events: `{"ImportPath":"p","Action":"build-output","Output":"undefined: x\n"}
{"Action":"fail","Package":"p"}`,
			want: []string{"undefined: x", "0 passed, 1 failed"},
		},
		{
			name: "a test that never finishes",
			events: `{"Action":"output","Package":"p","Test":"TestA","Output":"panic: test timed out\n"}
{"Action":"fail","Package":"p"}`,
			want: []string{"panic: test timed out", "0 passed, 1 failed"},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			var out strings.Builder
			r := newReport(&out)
			r.read(strings.NewReader(test.events + "\n"))
			r.printSummary(0)
			for _, want := range test.want {
				if !strings.Contains(out.String(), want) {
					t.Errorf("the output does not contain %q:\n%s", want, &out)
				}
			}
		})
	}
}
