package health

// Trouble is a kind of trouble. Each has a metric, keelson_server_ and its name.
type Trouble string

// Kinds of trouble.
const (
	DiskFull     Trouble = "disk_full"          // writes are refused
	NotFollowing Trouble = "not_following"      // entries cannot be stored or applied
	Withdrawn    Trouble = "withdrawn"          // clients are turned away
	NoMajority   Trouble = "waits_for_majority" // there is no leader
	DiskSlow     Trouble = "disk_slow"
	Paused       Trouble = "paused" // the process did not run for a while
	Certificate  Trouble = "certificate_ends"
)

// order is that of Troubles.
var order = []Trouble{DiskFull, NotFollowing, Withdrawn, NoMajority, DiskSlow, Paused, Certificate}

// SetTrouble sets the sentence about a kind of trouble; an empty one ends it. It reports
// whether the sentence changed.
func (m *Monitor) SetTrouble(kind Trouble, sentence string) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.troubles[kind] == sentence {
		return false
	}
	m.troubles[kind] = sentence
	m.Metrics.Trouble(string(kind), sentence != "")
	return true
}

// Trouble returns the sentence about one kind, "" without such trouble.
func (m *Monitor) Trouble(kind Trouble) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.troubles[kind]
}

// Troubles returns the sentences about all that is wrong with this member now.
func (m *Monitor) Troubles() (all []string) {
	for _, kind := range order {
		if sentence := m.Trouble(kind); sentence != "" {
			all = append(all, sentence)
		}
	}
	return all
}
