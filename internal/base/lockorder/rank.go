package lockorder

// A Rank is a position in the lock order. Ranks are types, so that the zero Mutex is ready to use.
type Rank interface{ position() int }

// The ranks, in the order in which a goroutine may take their locks.
type (
	// Raft guards raft's state machine.
	Raft struct{}
	// ReadRounds guards the rounds of linearizable reads.
	ReadRounds struct{}
	// Responses guards a batch of responses that are not yet sent.
	Responses struct{}
	// KeepAlive guards one stream of lease renewals.
	KeepAlive struct{}
	// WatchStream guards the requests of one watch stream.
	WatchStream struct{}
	// WatchHub guards the watchers and their positions.
	WatchHub struct{}
	// Conn guards the streams and the output of one client connection.
	Conn struct{}
)

func (Raft) position() int        { return 1 }
func (ReadRounds) position() int  { return 2 }
func (Responses) position() int   { return 3 }
func (KeepAlive) position() int   { return 4 }
func (WatchStream) position() int { return 5 }
func (WatchHub) position() int    { return 6 }
func (Conn) position() int        { return 7 }
