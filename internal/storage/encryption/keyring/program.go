package keyring

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// RunFunc is the type of RunProgram.
type RunFunc func(ctx context.Context, program string, withheld []string) ([]byte, error)

// RunProgram runs a program without arguments and returns its output. The program is killed when ctx
// is done. Its standard error is discarded, because it may contain keys. The program inherits the
// environment of this process, except for the variables listed in the withheld argument.
//
// When running as PID 1, the caller must make sure that no other code collects the program's exit status;
// see cmd/etcd.
func RunProgram(ctx context.Context, program string, withheld []string) ([]byte, error) {
	var out output
	cmd := exec.CommandContext(ctx, program)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		// Windows ignores the case of names.
		return slices.ContainsFunc(withheld, func(w string) bool { return strings.EqualFold(w, name) })
	})
	cmd.Stdout = &out
	cmd.WaitDelay = time.Second // a child of the program may keep its stdout open
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("%w; run it as this user to see its messages", err)
	}
	return out.text.Bytes(), nil
}

// output limits what a program may write.
type output struct{ text bytes.Buffer }

func (o *output) Write(b []byte) (int, error) {
	if o.text.Len()+len(b) > maxKeyText {
		return 0, errors.New("the output is too long")
	}
	return o.text.Write(b)
}
