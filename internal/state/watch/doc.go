// Package watch delivers applied changes to watchers: in the order of revisions, without gaps or
// duplicates, all changes of a revision together. docs/internals/flow-watch.md explains how.
//
// # Use
//
// The applier passes each batch of changes to Hub.Deliver, which is Publish with a shortcut for lone
// writes (direct.go). A Stream is the server side of one gRPC
// Watch stream. Its Create, Cancel and Progress methods handle the client's requests and queue control
// responses, which are responses without events. Responses are taken from the queue in the order in
// which they must be sent. Next waits for one response and needs a goroutine per stream. With a
// ReadyList and Take, one goroutine serves thousands of streams.
//
// # Guarantees
//
//   - Publish and Compacted never wait for a watcher, the disk, or a lock held for long.
//   - An event is encoded at most twice, with and without its previous value. All receivers share
//     the bytes.
//   - A synced watcher gets the revisions of one published batch in one response, or in a few responses
//     if there are many revisions. The header holds the last revision in the response.
//   - When a stream is behind, the queued responses of a watcher are merged into one response.
//   - A progress message is queued after all events up to its revision.
//   - Streams, watchers and queued events are charged to the memory budget, and shared events count once. A watcher
//     whose queue is full, or for whose events there is no memory, reads history instead, so it loses no events.
//     A revision is never split, so a response can have any size; a large one waits for its turn to overdraw the
//     budget. charges.go says who pays for what, and grant.go how watchers wait.
//
// # Out of scope
//
// The caller checks permissions before Create, and calls Reject if they are missing. It also adds the
// member ID and term to response headers, and encodes the response around the events. It keeps create requests
// waiting while there is no memory for them, and closes the streams of clients that do not read.
//
// # States of a watcher
//
//	       Create, start in the past
//	               |
//	               v        a worker takes it
//	 +--------> unsynced -------------------> scanning
//	 |             ^                          |  |  |
//	 | queue       | more history to read     |  |  | reached the
//	 | drained     +--------------------------+  |  | present
//	 |                                           |  |
//	paused <-------------------------------------+  |
//	 ^            queue full                        v
//	 +------------------------------------------ synced <--- Create, start 0
//	              queue full                                 or in the future
//
// If there is no memory for its next response, a scanning watcher is starved until it has been granted memory.
//
// # Goroutines
//
// Start starts these goroutines, and Close stops them:
//
//	matcher             takes batches from the inbox, matches them and queues responses
//	catch-up workers    read history for unsynced watchers; Config.Workers of them
//	timekeeper          queues periodic progress messages; bills streams; calls Owner.Retry
//
// # Locks
//
// Hub.mu is acquired before Stream.mu, and inbox.mu and ReadyList.mu come after both. The locks of the pools
// and of the memory budget are acquired last. Views are taken and
// released with Hub.mu held, so a Source must not block. A method that may have queued something releases
// Hub.mu with Hub.unlock, which notifies the ready lists.
package watch
