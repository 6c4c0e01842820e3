package base

// Event describes a single change to a key. The key space creates events, and watches receive them.
type Event struct {
	// Delete is false for a put.
	Delete bool
	Rev    Revision
	// Prev identifies the record that prev_kv returns, which is the key's version at revision Rev.Main-1.
	// It is zero if the event creates the key or if that revision has been compacted.
	Prev Revision
	// Key is a subslice of KV.
	Key []byte
	// KV is the record's payload, a marshaled mvccpb.KeyValue. For a delete it contains only the key,
	// and the mod_revision is Rev.Main.
	KV []byte
}

// Batch holds the changes that the key space publishes together.
type Batch struct {
	// Revision is the store's revision after the batch. Every revision since the previous
	// batch has at least one event, unless the store was replaced in between.
	Revision int64
	// Events are in ascending order of Rev. The events and their bytes are read-only and belong to the
	// receiver of the batch.
	Events []Event
}
