// Package sim runs whole clusters in one process, with faulty disks, networks and clocks, and
// checks what their clients see. A seed decides the faults. The package has only tests.
//
// # What is real
//
// The members run internal/app without its client listeners: replica, raft log,
// revision log, checkpoints, server, watches, and the peer port with its HTTP. These parts are
// simulated:
//
//	drive_test.go     the disk: memfs.Mem. A power cut loses or damages data that is not
//	                  synced. The disk can be full or return errors. Syncs of the raft log
//	                  take time and can stall
//	diskfaults_test.go
//	                  small disks, disks that another program keeps full, and damaged files
//	network_test.go   connections between members: delayed, closed, one-way, silent
//	messages_test.go  raft messages: lost, repeated, late
//	clock_test.go     a clock for each member. The wall clock can jump while the monotonic
//	                  clock continues, as on a real machine. The clock can run slower, or be
//	                  frozen with the machine
//
// Some tests have backups: backups_test.go has a bucket outside of all members, which fails now and then.
//
// Clients take the same paths as a real connection, but without encoding frames: requests are
// handled inline, asynchronously, or on a goroutine (calls_test.go). Watches are served from a
// ready list (pump_test.go). In every third history authentication is enabled (users_test.go). In half
// of them most members encrypt their files (encryption_test.go).
//
// # Time
//
// A history runs in a testing/synctest bubble. Time advances only when all goroutines are blocked, and
// then jumps to the next timer. Half a minute therefore takes half a second of CPU time, and timeouts
// do not depend on the machine's load. A goroutine that waits for a mutex does not count as blocked,
// so code that sleeps must not hold a mutex that others need (see drive). A history that hangs without
// using the CPU indicates that some code breaks this rule.
//
// # What the seed decides
//
// The seed decides the faults with their times, members and parameters; the requests of the clients
// and their pauses; which unsynced bytes survive a power cut; and the delay of each message. In
// "make sim" it also decides the order of goroutines, of select cases and of maps, so a history
// replays exactly (replay_test.go). A plain "go test" leaves those to the Go runtime, so two runs of
// a seed are only similar.
//
// # A history
//
//	boot    three or five members, five clients for keys, two for leases, and a watcher of
//	        all keys on each member
//	rounds  each has one to three faults of the table in faults_test.go, which overlap. After
//	        most rounds all faults end and writes must be acknowledged. After the others the
//	        next round starts at once
//	outage  a fault of a minority stays in place while the other members must serve
//	        (liveness_test.go)
//	finish  all faults are repaired, clients stop, leases expire. After a last write all
//	        members must be equal: HashKV, indexes, term, and the content of a checkpoint.
//	        Conversions to other encryption must be complete
//	check   package consistency
//
// The final history, with which package consistency compares everything, is combined from the events of all
// watchers, because compactions remove it from the members. Compactions are requested only up to a
// revision that some watcher has received.
//
// # What is checked
//
// Package consistency checks that each key is linearizable, that each acknowledged write is at its
// revision and that there are no other changes, that results are not stale, that watches have no
// gaps and no duplicates, that leases do not expire early whatever the clocks do, and that all
// members are equal at the end. In addition: a member starts after every power cut. It does not
// stop on its own unless its disk failed. No term has two leaders. Writes are acknowledged after the
// faults, and during each one that leaves a majority (TestWritesGoOn). Members can be added,
// promoted and removed within a time limit.
//
// Clocks never run faster: leases are measured by the leader's monotonic clock, and a fast clock
// would end them early. messages_test.go does not repeat proposals: connections do not do that, and
// a repeated proposal is a second entry.
//
// # Commands
//
//	go test ./test/sim   a few short histories
//	make sim TIME=10m        as many as possible in that time
//	make sim SEED=7          an exact replay of one history; a failure prints this
//
// Flags: sim_test.go. TestPlantedFaultsAreFound plants faults that the checks must find.
package sim
