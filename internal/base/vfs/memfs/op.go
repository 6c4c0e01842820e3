package memfs

import "strings"

// Op is a set of call kinds. Mem counts calls by kind, and the rules of a Faulty select calls by kind.
type Op uint32

// The kinds of calls.
const (
	OpCreate Op = 1 << iota
	OpOpen      // Open and OpenReadWrite
	OpRemove    // Remove and RemoveAll
	OpRename    // reported with the new name
	OpMkdir     // MkdirAll
	OpList
	OpStat // Stat and File.Size
	OpSyncDir
	OpLock // Lock and File.TryLock
	OpFreeBytes
	OpRead // ReadAt
	OpWrite
	OpTruncate
	OpSync // Sync and SyncData
	OpPreallocate
	OpMap
	OpWriteback // AwaitWriteback; only Faulty implements it

	opEnd
)

// Groups of kinds.
const (
	// OpAny is every kind.
	OpAny = opEnd - 1
	// OpChange is every kind that changes the disk or makes changes durable.
	OpChange = OpCreate | OpRemove | OpRename | OpMkdir | OpSyncDir | OpLock |
		OpWrite | OpTruncate | OpSync | OpPreallocate
)

// Has reports whether o and other have a common kind.
func (o Op) Has(other Op) bool { return o&other != 0 }

// String returns the names of the kinds, joined with '|'.
func (o Op) String() string {
	names := [...]string{
		"create", "open", "remove", "rename", "mkdir", "list", "stat", "syncdir",
		"lock", "freebytes", "read", "write", "truncate", "sync", "preallocate", "map", "writeback",
	}
	var set []string
	for i, name := range names {
		if o.Has(1 << i) {
			set = append(set, name)
		}
	}
	return strings.Join(set, "|")
}
