package closure

import (
	"errors"
	"slices"
	"testing"
)

func TestExemptionAppliesToOneReason(t *testing.T) {
	errFirst, errSecond := errors.New("first"), errors.New("second")
	first, second := errFirst, errSecond
	var s Set
	s.Add(Reason{Name: "a", Err: func() error { return first }, Exempt: func(r any) bool { return r != "put" }})
	s.Add(Reason{Name: "b", Err: func() error { return second }, Detail: func() string { return "why" }})
	check := func(request any, want error) {
		t.Helper()
		if got := s.Check(request); !errors.Is(got, want) {
			t.Errorf("Check(%v) = %v, want %v", request, got, want)
		}
	}
	check("put", errFirst)
	check("status", errSecond)
	want := []Active{{"a", "first"}, {"b", "second: why"}}
	if got := s.Active(); !slices.Equal(got, want) {
		t.Errorf("Active() = %v, want %v", got, want)
	}

	second = nil
	check("status", nil)
	check(nil, errFirst)

	first = nil
	check("put", nil)
	if got := s.Active(); got != nil {
		t.Errorf("Active() = %v for an open member, want none", got)
	}
}
