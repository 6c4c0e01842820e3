// Package sim runs whole clusters in one process, with faulty disks, networks and clocks, and
// checks what their clients see. One run is called a history, and a seed determines its faults.
// The package contains only tests.
//
// # What is simulated
//
// The members run the real internal/app, except for its client listeners. That includes the replica,
// raft log, revision log, checkpoints, server, watches, and the HTTP peer port. These parts are
// simulated:
//
//	drive_test.go       The disk, a memfs.Mem. A power cut loses or damages unsynced data. The disk
//	                    can be full or return errors. Raft log syncs take time and can stall, and applying
//	                    entries or serving reads can stall on the data disk.
//	diskfaults_test.go  Small disks, disks that another program keeps full, and damaged files.
//	network_test.go     Connections between members, which can be delayed or closed, or lose data
//	                    in one or both directions. Their sockets can be tiny, or full because nobody reads.
//	messages_test.go    Raft messages, which can be lost, duplicated or delayed.
//	clock_test.go       A clock for each member. The wall clock can jump while the monotonic clock
//	                    continues, as on a real machine. The clock can also run slow or be frozen.
//	backups_test.go     An external backup bucket that fails occasionally. Three histories in seven use it.
//
// Client requests take the same paths as on a real connection, but without HTTP/2 framing: they are
// handled inline, asynchronously, or in their own goroutine (calls_test.go). Watches are served from a
// ready list (pump_test.go). Authentication is enabled in every third history (users_test.go). In half
// of all histories, most members encrypt their files (encryption_test.go).
//
// # Time
//
// A history runs in a testing/synctest bubble. Time advances only when all goroutines are blocked, and
// then jumps to the next timer. Half a minute therefore takes half a second of CPU time, and timeouts
// do not depend on the machine's load. A goroutine that waits for a mutex does not count as blocked,
// so code that sleeps must not hold a mutex that others need (see drive_test.go). If a history hangs
// without using the CPU, some code is breaking this rule.
//
// # What the seed determines
//
// The seed determines the faults, including their timing, targets and parameters. It also determines
// the clients' requests and pauses, which unsynced bytes survive a power cut, and the delay of each
// message. Under "make sim" it even determines goroutine scheduling, the choice among select cases and
// map iteration order, so a history replays exactly (replay_test.go). A plain "go test" leaves those to
// the Go runtime, so two runs of a seed are similar but not identical.
//
// # The phases of a history
//
//	boot    Three or five members start. Five clients use keys, two clients use leases, and each
//	        member has a watcher for all keys.
//	rounds  Each round injects one to three overlapping faults from faults_test.go. Usually the
//	        cluster must then recover and acknowledge writes, but sometimes the next round starts
//	        immediately.
//	outage  A minority of the members stays faulty, and the rest must keep serving
//	        (liveness_test.go).
//	finish  All faults end, the clients stop, and the leases expire. After a final write, all
//	        members must agree on HashKV, raft indexes, term and checkpoint contents. Any
//	        re-encryption must be complete.
//	check   Package consistency checks the recorded operations.
//
// Package consistency needs the complete sequence of changes, which the members no longer have after
// a compaction. The sequence is therefore merged from the events of all watchers, and the simulation
// compacts only up to a revision that at least one watcher has received.
//
// # What is checked
//
// Package consistency checks that:
//
//   - the operations on each key are linearizable, and no result is stale;
//   - each acknowledged write appears at its revision, and there are no unexplained changes;
//   - watches have no gaps or duplicates;
//   - leases do not expire early, whatever the clocks do;
//   - all members have the same state at the end.
//
// The simulation itself checks that:
//
//   - a member starts after every power cut, and never exits on its own unless its disk failed;
//   - no term has two leaders;
//   - writes are acknowledged after the faults end, and during any fault that leaves a majority
//     intact (TestWritesGoOn);
//   - a stalled data disk or a full socket neither stops a peer's stream nor causes an election (stalls_test.go);
//   - members can be added, promoted and removed within a time limit;
//   - the backups pass verification, and restore the recorded history.
//
// Two faults are deliberately left out. Clocks never run fast, because leases are measured by the
// leader's monotonic clock and would expire early. Proposals are never duplicated, because a real
// connection does not duplicate them and the copy would become a second log entry.
//
// # The model of backups
//
// TestBackupModel uses the same machines for a different kind of run, with disasters that a history cannot have:
// wiped disks, rollbacks, restores and tampering. It compares restores with a model of every state that has existed.
//
//	backupmodel_test.go       The steps: requests, faults and disasters.
//	backupmodelstate_test.go  The model.
//	backupmodelcheck_test.go  What a restore may return, and when it must succeed.
//	backupmodelstore_test.go  The faulty store, and tampering.
//
// # Autopilot
//
// The tests of autopilot run a fleet: machines that get nothing but --peers, and on which clusters are created, lost
// and recovered. A writer on each machine records which cluster has acknowledged each write.
//
//	fleet_test.go             The machines.
//	fleetfaults_test.go       Lost and returning disks, damage, partitions, and changes of addresses and lists.
//	fleetchecks_test.go       The invariants, which every test below checks.
//	fleetoperator_test.go     An operator who sends commands and follows the peers' advice literally.
//	autopilot_test.go         One scenario for each rule.
//	autopilotcuts_test.go     Power cuts at each disk operation of a bootstrap, join, departure, recovery or restore.
//	autopilothistory_test.go  Random histories.
//
// The invariants are that:
//
//   - two clusters never acknowledge writes in turn, unless volumes return in between;
//   - a cluster serves clients and makes backups only after every peer has been a voter, and keeps size - 1 voters;
//   - no cluster is created without a permit or a command, or while a peer is unreachable;
//   - no empty cluster is created while a mounted disk or the bucket has data;
//   - a recovery is announced, keeps the writes of the best disk, and is not automatic while the bucket changes;
//   - no member ID is used by two disks, and the files of an earlier cluster are never deleted;
//   - when the faults end, the cluster becomes whole, if necessary with the help of the advice.
//
// The histories stay within the assumptions of ADR 12. No volume returns after the list has changed, a cluster that is
// created during such a change need not be the only one, and disks are rolled back only while nothing else fails.
//
// # Commands
//
//	go test ./test/sim    run a few short histories
//	make sim TIME=10m     run as many histories as possible in ten minutes
//	make sim SEED=7       replay one history exactly (a failing test prints this command)
//	go test ./test/sim -run TestBackupModel -sim.runs 50    run the model of backups with more seeds
//	make sim TIME=10m ARGS='-run ^TestAutopilot$$'          run histories of autopilot; SEED replays one
//	go test ./test/sim -run AutopilotPowerCuts -sim.cuts 1  cut the power at every operation of autopilot
//
// The flags are defined in sim_test.go. TestPlantedFaultsAreFound injects bugs to verify that the
// checks find them.
package sim
