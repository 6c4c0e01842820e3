// Package opssvc serves the methods of keelson.v1.Operations that describe a member's key space and queues: what uses
// the space (usage.go), when each revision was current (timeline.go), which keys contain a text (search.go), and who
// is waiting (service.go). Package app adds the methods for backups, encryption, scrubbing and traffic.
//
// The methods read only the published view, so they work without a leader. The package owns the member's
// timeline.Timeline, which Service.RunTimeline fills and checkpoints keep.
package opssvc
