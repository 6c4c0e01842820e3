package keyring_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption/keyring"
)

const fileSource = "file:" + keyFile

// TestOffMeansAbsent checks that without encryption nothing is written.
func TestOffMeansAbsent(t *testing.T) {
	s := newHarness(t)
	s.checkpoint("0000000000000001.ckpt", nil)
	before := s.disk.Ops()
	for _, spec := range []string{"", "plain", "plain," + fileSource} {
		r := s.start(spec)
		if r != nil || r.Keys() != nil || r.Status() != (keyring.Status{}) {
			t.Errorf("sources %q: got a keyring, want none", spec)
		}
		r.Run(t.Context())
		s.must(r.Forget(nil))
		if r.Rotate(t.Context()) == nil {
			t.Errorf("sources %q: Rotate succeeded, want an error", spec)
		}
	}
	if keys, err := keyring.Unlock(t.Context(), s.options("")); keys != nil || err != nil {
		t.Errorf("Unlock without sources = %v, %v; want nil, nil", keys, err)
	}
	if now := s.disk.Ops(); now != before {
		t.Errorf("got %d disk operations, want none", now-before)
	}
}

// TestSources checks that a member moves from each kind of source to the next.
func TestSources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.setKeys("a")
		s.env["KEYS"] = strings.ReplaceAll(keyText("b", "a"), "\n", " , ")
		var files []sample
		for _, c := range []struct{ spec, key, source string }{
			{fileSource, "a", "file"},
			{"env:KEYS," + fileSource, "b", "env"},
			{"command:/bin/get-keys,env:KEYS", "printed", "command"},
			{kmsSource + ",command:/bin/get-keys", keyID(1), "kms"},
			{fileSource + "," + kmsSource, "a", "file"},
		} {
			r := s.start(c.spec)
			if got := r.Status(); got.Key != c.key || got.Source != c.source || got.DataKeys != 1 || got.Err != nil {
				t.Errorf("%s: Status() = %+v, want key %q from %q, one data key and no error",
					c.spec, got, c.key, c.source)
			}
			files = append(files, s.encrypt(r.Keys()))
			s.canRead(r.Keys(), files...)
			first, _, _ := strings.Cut(c.spec, ",")
			s.canRead(s.start(first).Keys(), files...) // the others are not needed any more
			before := s.disk.Ops()
			keys, err := keyring.Unlock(t.Context(), s.options(first))
			s.must(err)
			s.canRead(keys, files...)
			if s.disk.Ops() != before {
				t.Errorf("%s: Unlock changes the disk", c.spec)
			}
		}
	})
}

// TestErrors checks the error messages of failed startups.
func TestErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		fails := func(spec, want string) {
			t.Helper()
			if got := s.failure(spec); !strings.Contains(got, want) {
				t.Errorf("sources %q: error = %q, want it to contain %q", spec, got, want)
			}
		}
		fails(fileSource, "--encryption-key: file:etc/keys: open etc/keys: file does not exist")
		fails("env:KEYS", "env:KEYS: there is no key; `etcdutl encryption keygen` prints one")
		s.env["KEYS"] = "a:" + secret("a")[1:]
		fails("env:KEYS", "key 1 is not ID:BASE64 with 32 bytes")
		s.env["KEYS"] = keyText("a", "b", "a")
		fails("env:KEYS", `two keys have the ID "a"`)

		s.setKeys("a")
		s.start(fileSource)
		const locked = `the data directory is encrypted under the key "a" (file)`
		fails("", locked+"; start with --encryption-key and that key")
		fails("plain", locked+"; start with --encryption-key and that key")
		fails(kmsSource, locked+"; add that source to --encryption-key")
		s.setKeys("b")
		fails(fileSource, locked+": --encryption-key: file:etc/keys: that key is not there")
		s.env["KEYS"] = "a:" + secret("another")
		fails("env:KEYS", "another key with this ID")
		if _, err := keyring.Unlock(t.Context(), s.options("")); err == nil || !strings.Contains(err.Error(), locked) {
			t.Error(err)
		}

		s.must(vfs.WriteFile(s.disk, memberDir+"/keyring", []byte("{}\n")))
		fails(fileSource, "data/member/keyring is damaged: line 1: checksum does not match")
	})
}

// TestNewOuterKey checks that a running member uses the new first line of its key file.
func TestNewOuterKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.setKeys("old")
		r := s.start(fileSource)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go r.Run(ctx)
		f := s.encrypt(r.Keys())
		s.setKeys("new", "old")
		s.pass(time.Minute + time.Second)
		if got := r.Status(); got.Key != "new" || s.logged(`is now "new"; "old" is no longer needed here`) != 1 {
			t.Errorf("Status() = %+v, want key \"new\" and the change logged once", got)
		}
		s.setKeys("new")
		s.canRead(s.start(fileSource).Keys(), f)

		// Another key with the same ID replaces the old one. The data keys are still in memory.
		s.must(vfs.WriteFile(s.disk, keyFile, []byte("new:"+secret("newer"))))
		s.pass(time.Minute)
		s.canRead(s.start(fileSource).Keys(), f)
	})
}

// TestRotation checks that a data key is generated when it is due, or at startup if the member was down.
func TestRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.setKeys("a")
		var files []sample
		for i := range uint32(3) {
			r := s.start(fileSource)
			f := s.encrypt(r.Keys())
			if got := s.number(f); got != 2*i+1 {
				t.Errorf("start %d uses data key %d, want %d", i, got, 2*i+1)
			}
			ctx, cancel := context.WithCancel(t.Context())
			go r.Run(ctx)
			s.pass(week + time.Minute)
			files = append(files, f, s.encrypt(r.Keys()))
			if got := s.number(files[len(files)-1]); got != 2*i+2 || r.Keys().Outdated(1) {
				t.Errorf("data key after a week = %d, want %d, with key 1 not outdated", got, 2*i+2)
			}
			cancel()
			s.pass(week)
		}
		r := s.start(fileSource)
		s.canRead(r.Keys(), files...)
		if got := r.Status(); got.DataKeys != 7 || got.Age != 0 {
			t.Errorf("Status() = %+v, want 7 data keys and age 0", got)
		}
	})
}

// TestRotateAndForget checks that all files are outdated after `etcdctl encryption rotate`, and that the
// older data keys are removed once the files have been rewritten.
func TestRotateAndForget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.setKeys("a")
		r := s.start(fileSource)
		one := s.encrypt(r.Keys())
		s.must(r.Rotate(t.Context())) // data key 2
		s.pass(week)
		r = s.start(fileSource) // data key 3
		use := func(used ...uint32) func(uint32) bool {
			return func(n uint32) bool { return slices.Contains(used, n) }
		}
		s.must(r.Forget(use(1)))
		if got := r.Status().DataKeys; got != 3 {
			t.Errorf("%d data keys: one was removed while a file may still be written under it", got)
		}
		s.pass(time.Hour)
		s.must(r.Forget(use(1)))
		r = s.start(fileSource)
		s.canRead(r.Keys(), one)
		if got := r.Status().DataKeys; got != 2 || !r.Keys().Outdated(1) || r.Keys().Outdated(3) {
			t.Errorf("%d data keys, or files are no longer outdated", got)
		}
		s.must(r.Forget(use()))
		if got := r.Status().DataKeys; got != 1 {
			t.Errorf("got %d data keys after Forget, want 1", got)
		}

		r = s.start("plain," + fileSource)
		if r.Keys().Enabled() || !r.Keys().Outdated(3) || r.Status().Encrypting {
			t.Error("with \"plain\" first, want encryption disabled and data key 3 outdated")
		}
		s.must(r.Forget(use(3)))
		s.failure("")
		s.must(r.Forget(use()))
		if r := s.start(""); r != nil {
			t.Error("there is still a keyring")
		}
	})
}

func TestLostKeyring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.setKeys("a")
		r := s.start(fileSource)
		s.checkpoint("0000000000000001.ckpt", r.Keys())
		s.must(r.Rotate(t.Context()))
		s.checkpoint("00000000000000ff.ckpt", r.Keys())
		f := s.encrypt(r.Keys())
		s.checkpoint("0000000000000fff.ckpt", nil)
		s.must(vfs.WriteFile(s.disk, memberDir+"/snap/00000000000fffff.ckpt", []byte("KEELCRYP, and then damage")))
		s.must(s.disk.Remove(memberDir + "/keyring"))
		if got := s.failure(""); !strings.Contains(got, `under the key "a" (file)`) {
			t.Errorf("error = %q, want it to name key \"a\" from a file", got)
		}
		r = s.start(fileSource)
		s.canRead(r.Keys(), f)
		if entries, err := keyring.Describe(
			s.disk,
			memberDir,
		); len(entries) != 2 || err != nil ||
			s.logged("the keyring is lost") != 2 {
			t.Errorf("got %d data keys (error: %v), want 2, and the lost keyring logged twice", len(entries), err)
		}
		if _, err := s.disk.Stat(memberDir + "/keyring"); err != nil {
			t.Error(err)
		}
	})
}

func TestWarnsOfKeysInside(t *testing.T) {
	s := newHarness(t)
	s.must(vfs.WriteFile(s.disk, "data/keys", []byte(keyText("a"))))
	s.start("file:data/keys")
	if s.logged("inside the data") != 1 {
		t.Error("want exactly one warning about a key file inside the data directory")
	}
	s.must(vfs.WriteFile(s.disk, "data.keys", []byte(keyText("a"))))
	s.start("file:data.keys")
	if s.logged("inside the data") != 1 {
		t.Error("a key file outside the data directory caused a warning")
	}
}

// FuzzKeyring checks that no content of the keyring causes a panic.
func FuzzKeyring(f *testing.F) {
	f.Add(
		[]byte(
			`{"number":1,"created":"2026-12-18T10:00:00Z","source":"kms","key":"a","wrapped":"AAAA","annotations":{"a.b":"AA=="}}` + "\n",
		),
	)
	f.Fuzz(func(t *testing.T, text []byte) {
		disk := memfs.NewMem()
		if err := vfs.WriteFile(disk, "keyring", text); err != nil {
			t.Fatal(err)
		}
		if entries, err := keyring.Describe(disk, "."); (err == nil) != (len(entries) > 0) {
			t.Errorf("Describe returned %d data keys and error %v, want either keys or an error", len(entries), err)
		}
	})
}

// TestCrash checks that after a crash at any operation on the disk the member starts and reads its
// files.
func TestCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		s.setKeys("old")
		var r *keyring.Ring
		var files []sample
		crashes := 0
		s.disk.OnOp(func(n int, op memfs.Op, name string) {
			if strings.HasPrefix(name, "etc") {
				return // the key file is the operator's
			}
			for i, mode := range []memfs.CrashMode{memfs.CrashLose, memfs.CrashKeep, memfs.CrashRandom, memfs.CrashRandom} {
				after := *s
				after.disk = s.disk.CrashClone(mode, uint64(n*10+i))
				keys := after.start(fileSource).Keys()
				after.canRead(keys, files...)
				if r != nil {
					after.canRead(keys, s.encrypt(r.Keys()))
				}
				crashes++
			}
			if t.Failed() {
				t.Fatalf("the check failed after a crash before %s of %s", op, name)
			}
		})
		r = s.start(fileSource)
		files = append(files, s.encrypt(r.Keys()))
		s.must(r.Rotate(t.Context()))
		files = append(files, s.encrypt(r.Keys()))
		s.setKeys("new", "old")
		r = s.start(fileSource)
		s.pass(time.Hour)
		files = files[1:]
		s.must(r.Forget(func(uint32) bool { return false }))
		if got := r.Status(); got.Key != "new" || got.DataKeys != 1 || crashes < 4*4*5 {
			t.Errorf("Status() = %+v after %d crashes, want key \"new\", one data key and at least 80 crashes",
				got, crashes)
		}
	})
}

// TestFailingDisk checks that a new data key is not used if the keyring cannot be written.
func TestFailingDisk(t *testing.T) {
	s := newHarness(t)
	s.setKeys("a")
	for _, op := range []memfs.Op{memfs.OpCreate, memfs.OpWrite, memfs.OpSync, memfs.OpRename, memfs.OpSyncDir} {
		disk := memfs.NewFaulty(s.disk)
		o := s.options(fileSource)
		o.FS = disk
		r, err := keyring.Open(t.Context(), o)
		s.must(err)
		disk.Inject(memfs.Rule{Op: op, Err: vfs.ErrNoSpace})
		err = r.Rotate(t.Context())
		if got := s.number(s.encrypt(r.Keys())); err == nil || got != 1 {
			t.Errorf("with %s failing: got data key %d and error %v, want key 1 and an error", op, got, err)
		}
		if r.Status().Err == nil {
			t.Errorf("%s fails: the status does not say so", op)
		}
	}
}

func TestParseSources(t *testing.T) {
	for spec, want := range map[string]string{
		"file:/etc/keys": "", "env:KEYS": "", "command:/bin/keys": "", "kms:unix:///run/kms.sock": "", "plain": "",
		"plain, kms:unix:///run/kms.sock, file:/etc/keys": "",

		"file:":                     "needs a name",
		"file:/etc/keys,plain":      "must come first",
		"kms:unix://run/kms.sock":   "three slashes",
		"kms:/run/kms.sock":         "three slashes",
		"plain:no":                  "source 1 is unknown",
		"file:/etc/keys,":           "source 2 is unknown",
		"2026-12-18:" + secret("a"): "source 1 is unknown",
	} {
		_, err := keyring.ParseSources(spec)
		if want == "" && err != nil ||
			want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret("a"))) {
			t.Errorf("ParseSources(%q) error = %v, want %q and no secret", spec, err, want)
		}
	}
}

func TestNewKeyLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newHarness(t)
		line, err := keyring.NewKeyLine(s.options("").Clock, strings.NewReader(strings.Repeat("secret ", 5)))
		if err != nil || line != "2000-01-01-7365:Y3JldCBzZWNyZXQgc2VjcmV0IHNlY3JldCBzZWNyZXQ=" {
			t.Errorf("NewKeyLine = %q, %v; want key 2000-01-01-7365 with the expected secret", line, err)
		}
		s.env["KEYS"] = line
		if got := s.start("env:KEYS").Status().Key; got != "2000-01-01-7365" {
			t.Errorf("Status().Key = %q, want \"2000-01-01-7365\"", got)
		}
	})
}
