package serial

import (
	"fmt"
	"slices"
	"strings"

	"github.com/google/pprof/profile"
)

// stage is work that only one core at a time can do.
type stage struct {
	name  string
	frame string // a function, or a type if it ends with a dot, as a path below keelson/internal/

	// perConnection marks the stages that exist once for each connection. They get a sample only if no other stage is
	// on its stack, because whatever a member-wide stage calls also keeps that stage busy.
	perConnection bool
	perPeer       bool // the leader's samples are spread evenly over two followers
	optional      bool // other goroutines may do all of this work, so the stage can have no samples
}

var stages = [...]stage{
	{name: "under the raft lock", frame: "consensus/replica.(*Replica).processInbox"},
	{name: "writing the log", frame: "consensus/replica.(*Replica).storeAll"},
	{name: "applying", frame: "consensus/replica.(*Replica).apply"},
	{name: "reading from one client", frame: "frontend/grpcserver.(*conn).readLoop", perConnection: true},
	{name: "writing to one client", frame: "frontend/grpcserver.(*conn).writeLoop", perConnection: true, optional: true},
	{name: "reading from one peer", frame: "consensus/rafthttp.(*pump).run", perConnection: true, perPeer: true},
	{
		name: "writing to one peer", frame: "consensus/rafthttp.(*streamWriter).",
		perConnection: true, perPeer: true, optional: true,
	},
}

func (st stage) matches(function string) bool {
	function = strings.TrimPrefix(function, "keelson/internal/")
	return function == st.frame || strings.HasSuffix(st.frame, ".") && strings.HasPrefix(function, st.frame)
}

// stageOf returns the index of the stage for a stack, which starts at the innermost function, or -1 if there is none.
// The innermost stage wins, because the log goroutine, for example, also steps raft and applies when it has nothing
// else to do.
func stageOf(stack []string) int {
	for _, perConnection := range []bool{false, true} {
		for _, function := range stack {
			i := slices.IndexFunc(stages[:], func(st stage) bool {
				return st.perConnection == perConnection && st.matches(function)
			})
			if i >= 0 {
				return i
			}
		}
	}
	return -1
}

// cost is the CPU time of one member in microseconds, per write of the whole cluster.
type cost struct {
	total   float64
	stages  [len(stages)]float64
	samples int64 // in the profile, which says how precise the stages are
}

// attribute divides a member's total cost among the stages, in proportion to their samples. The total comes from the
// kernel, which is more precise than a profile.
func attribute(data []byte, total float64, isLeader bool) (cost, error) {
	c := cost{total: total}
	p, err := profile.ParseData(data)
	if err != nil {
		return c, err
	}
	var samples [len(stages)]int64
	for _, sample := range p.Sample {
		var stack []string
		for _, location := range sample.Location {
			for _, line := range location.Line {
				stack = append(stack, line.Function.Name)
			}
		}
		c.samples += sample.Value[0]
		if i := stageOf(stack); i >= 0 {
			samples[i] += sample.Value[0]
		}
	}
	for i, st := range stages {
		if samples[i] == 0 && !st.optional {
			return c, fmt.Errorf("no sample is in %s; either it was renamed or -duration is too short", st.frame)
		}
		c.stages[i] = total * float64(samples[i]) / float64(c.samples)
		if isLeader && st.perPeer {
			c.stages[i] /= 2
		}
	}
	return c, nil
}

// ceiling returns the most writes per second that the members could serve if each had the given number of cores, and
// what limits them. The leader is the first member.
func ceiling(members []cost, cores int) (rate float64, limit string) {
	slowest := 0.0
	for i, member := range members {
		consider := func(micros float64, what string) {
			if micros <= slowest {
				return
			}
			slowest = micros
			limit = what + " at a follower"
			if i == 0 {
				limit = what + " at the leader"
			}
		}
		consider(member.total/float64(cores), "total CPU time")
		for n, st := range stages {
			consider(member.stages[n], st.name)
		}
	}
	return 1e6 / slowest, limit
}
