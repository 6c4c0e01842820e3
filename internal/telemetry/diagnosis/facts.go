package diagnosis

import (
	"fmt"
	"strings"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
)

// Fact is a line about one aspect of the cluster. It is there whether or not that aspect has a problem, but only if a
// member has reported on it.
type Fact struct {
	Name string `json:"name"` // "Space", "Backups", "Certificates", "Generation" or "Set aside"
	Text string `json:"text"`
}

func (c *cluster) facts() []Fact {
	facts := []Fact{}
	for _, f := range []Fact{
		{"Space", c.spaceFact()},
		{"Backups", c.backupFact()},
		{"Certificates", c.certificateFact()},
		{"Generation", c.generationFact()},
		{"Set aside", c.keptFact()},
	} {
		if f.Text != "" {
			facts = append(facts, f)
		}
	}
	return facts
}

// reporting returns the members that have sent Keelson's full report.
func (c *cluster) reporting() []*Member {
	return filter(c.members, func(m *Member) bool { return m.Report != nil && !m.Etcd })
}

func (c *cluster) spaceFact() string {
	m := c.fullest()
	if m == nil {
		return ""
	}
	text := size(m.Used())
	if m.quota > 0 {
		text += fmt.Sprintf(" of the %s quota (%d%%)", size(m.quota), m.percentUsed())
	}
	if m.quota != m.Report.GetQuota() {
		text += ", if " + m.Name + " has the same quota as the others"
	}
	if unused := m.Report.GetDbSize() - m.Report.GetDbSizeInUse(); m.Etcd && unused > m.Report.GetDbSize()/2 {
		text += fmt.Sprintf("; %s of the file on %s is unused", size(unused), m.Name)
	}
	return text
}

func (c *cluster) backupFact() string {
	if len(c.reporting()) == 0 {
		return ""
	}
	text := "off"
	for _, m := range c.reporting() {
		switch b := m.Report.GetBackups(); {
		case b == nil:
		case !b.GetOnDuty():
			text = "on, but no member that makes them has reported"
		case b.AgeMs == nil:
			return "on, but there is no restore point yet"
		default:
			return fmt.Sprintf("the newest restore point is %s old", duration(milliseconds(b.GetAgeMs())))
		}
	}
	return text
}

func (c *cluster) certificateFact() string {
	if len(c.reporting()) == 0 {
		return ""
	}
	var first *Member
	for _, m := range c.reporting() {
		at := m.Report.GetCertificateExpiresUnixMs()
		if at != 0 && (first == nil || at < first.Report.GetCertificateExpiresUnixMs()) {
			first = m
		}
	}
	if first == nil {
		return "none; TLS is off"
	}
	left := time.UnixMilli(first.Report.GetCertificateExpiresUnixMs()).Sub(c.now)
	if left <= 0 {
		return fmt.Sprintf("one expired %s ago, on %s", duration(-left), first.Name)
	}
	return fmt.Sprintf("the first expires in %s, on %s", duration(left), first.Name)
}

func (c *cluster) generationFact() string {
	witnesses := c.reporting()
	if c.leader != nil && c.leader.Report.GetGeneration() != nil {
		witnesses = []*Member{c.leader}
	}
	for _, m := range witnesses {
		g := m.Report.GetGeneration()
		if g == nil {
			continue
		}
		how := "since"
		switch base.GenerationReason(g.GetReason()) {
		case base.ReasonRecover, base.ReasonForceNewCluster:
			how = "recovered at"
		case base.ReasonBackupRestore:
			how = "restored from a backup at"
		case base.ReasonSnapshotRestore:
			how = "restored from a snapshot at"
		default:
		}
		began := time.UnixMilli(g.GetBeganUnixMs()).UTC().Format(time.RFC3339)
		text := fmt.Sprintf("%s, %s %s", base.GenerationID(g.GetId()), how, began)
		if how != "since" && g.GetParent() != 0 && g.GetBranchRevision() != 0 {
			text += fmt.Sprintf(", with the data of generation %s at revision %d",
				base.GenerationID(g.GetParent()), g.GetBranchRevision())
		}
		return text
	}
	return ""
}

func (c *cluster) keptFact() string {
	var texts []string
	for _, peer := range c.survey.GetAutopilot().GetPeers() {
		if kept := peer.GetKept(); len(kept) > 0 {
			texts = append(texts, fmt.Sprintf("%s has earlier data in %s",
				describePeer(peer).Name, safetext.Escape(strings.Join(kept, ", "))))
		}
	}
	return strings.Join(texts, "; ")
}
