// Command replay writes an overlay for "go test -overlay" that lets a seed decide the order of the
// goroutines in a synctest bubble. The overlay affects only the test binary that is built with it;
// the installed toolchain is not modified. "make sim" uses it, as docs/develop/testing.md explains.
//
// Usage:
//
//	go run ./test/replay GOROOT DIR
//
// The overlay is DIR/overlay.json.
package main

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

//go:embed runtime.go.txt
var scheduler []byte

// An edit changes one place in a copy of a standard library file. The pattern must match exactly once,
// and $0 in the replacement stands for the match. Edits add no lines, so stack traces stay correct.
type edit struct{ file, pattern, replacement string }

var edits = []edit{
	// The order of goroutines.
	{"runtime/proc.go", `\nfunc runqput\(.*`, "$0 if replayPut(gp) { return };"},
	{
		"runtime/proc.go", `pollUntil, _ := pp.timers.check.*`,
		"$0; if gp := replayPick(pp); gp != nil { return gp, false, false }",
	},
	{"runtime/proc.go", `\nfunc Gosched\(.*`, "$0 if replaying() { replayYield(); return };"},

	// Random choices.
	{"runtime/select.go", `cheaprandn\(`, "uint32(replayRand()) % ("},
	{"runtime/time.go", `cheaprand\(\)`, "uint32(replayRand())"},
	{"math/rand/rand.go", `(linkname \w+ runtime)\.rand`, "$1.replayRand"},
	{"math/rand/v2/rand.go", `(linkname \w+ runtime)\.rand`, "$1.replayRand"},

	// The order of maps. The compiler calls rand directly to seed maps that live on the stack, and the
	// global seed determines the keys of the hash function.
	{"runtime/rand.go", `\nfunc rand\(.*`, "$0 if replaying() { return replayMapRand() };"},
	{"runtime/rand.go", `\nfunc maps_rand\(.*`, "$0 if true { return replayMapRand() };"},
	{"runtime/rand.go", `state\.Init\(\*seed\)`, "state.Init([32]byte{})"},

	// Effects of real time: a mutex becomes fair after a millisecond, and the garbage collector empties
	// every sync.Pool.
	{"runtime/sema.go", `\nfunc internal_sync_nanotime\(.*`, "$0 if replaying() { return getg().bubble.now };"},
	{"runtime/mgc.go", `poolcleanup != nil`, "$0 && !replay.on"},

	// More interleavings: a goroutine may yield just before it locks a mutex.
	{"sync/mutex.go", `isync "internal/sync"`, `$0; "internal/runtime/sys"`},
	{
		"sync/mutex.go", `\n(func \(m \*Mutex\) Lock\(.*)`,
		"\nfunc replayLock(uintptr); $1 replayLock(sys.GetCallerPC());",
	},
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: replay GOROOT DIR")
	}
	src := filepath.Join(os.Args[1], "src")
	files, err := patch(src)
	if err != nil {
		log.Fatal(err)
	}
	if err := writeOverlay(os.Args[2], src, files); err != nil {
		log.Fatal(err)
	}
}

// patch returns the added and edited files, by their paths relative to src.
func patch(src string) (map[string][]byte, error) {
	files := map[string][]byte{"runtime/replay.go": scheduler}
	for _, e := range edits {
		if files[e.file] == nil {
			text, err := os.ReadFile(filepath.Join(src, e.file))
			if err != nil {
				return nil, err
			}
			files[e.file] = text
		}
		re := regexp.MustCompile(e.pattern)
		matches := re.FindAll(files[e.file], -1)
		if len(matches) != 1 {
			return nil, fmt.Errorf("%s has %d matches of %#q instead of one; adapt test/replay to this Go release",
				e.file, len(matches), e.pattern)
		}
		files[e.file] = re.ReplaceAll(files[e.file], []byte(e.replacement))
	}
	return files, nil
}

// writeOverlay stores files in dir, along with an overlay.json that maps them into src.
func writeOverlay(dir, src string, files map[string][]byte) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	replace := map[string]string{}
	for name, text := range files {
		// The suffix keeps "./..." and gofmt from treating the copies as a package of this module.
		path := filepath.Join(dir, strings.ReplaceAll(name, "/", "_")+".txt")
		if err := os.WriteFile(path, text, 0o644); err != nil {
			return err
		}
		replace[filepath.Join(src, name)] = path
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), overlay, 0o644)
}
