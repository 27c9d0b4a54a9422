package health

import (
	"fmt"

	"github.com/attunekv/attune/internal/files/userinput"
	"github.com/attunekv/attune/internal/report/status"
)

// QuorumLost reports whether a controller knows no leader, and reaches too few voters to elect one. With shards, that
// concerns the metadata group.
func QuorumLost(own *status.Summary) bool {
	return own.Raft != nil && own.Raft.Leader == "" && own.Raft.Voters > 0 && liveVoters(own) <= own.Raft.Voters/2
}

func liveVoters(own *status.Summary) (live int) {
	for _, m := range own.Members {
		if m.Votes() && m.State != status.Failed {
			live++
		}
	}
	return live
}

// adviseOnLost says what to do if absent members never return.
func (s *judgement) adviseOnLost() {
	absent := append(s.Own.InState(status.Failed), s.Own.Missed()...)
	switch present := s.members() - s.absent(); {
	case QuorumLost(&s.Own):
		s.adviseRecover()
	case s.absent() == 0:
	case s.Own.Raft != nil || s.Own.Sharded:
		if s.Own.Leader() != "" && s.shards().Unavailable == 0 { // otherwise attune leave refuses
			s.adviseLeave(absent)
		}
	case present >= s.unreachable():
		s.adviseLeave(absent)
	// Without Raft, half of the members can forget an absent one, and so can as many as expect, if these are several.
	case present > 1:
		s.addNext(fmt.Sprintf("If the absent controllers will not return, set expect = %d, restart one controller at a time, and run attune leave NAME for each absent one.", present))
	default:
		s.addNext("One controller alone cannot remove the others: first start a replacement under the name of one of them.")
	}
}

// adviseLeave does not name --lost: attune leave asks for that flag where it is needed, and says what it gives up.
func (s *judgement) adviseLeave(absent []string) {
	switch {
	case len(absent) == 1:
		s.addNext(fmt.Sprintf("If %s will not return, remove it: attune leave %s", absent[0], userinput.ShellWord(absent[0])))
	case len(absent) > 1:
		s.addNext("Remove each controller that will not return: attune leave NAME")
	}
}

// adviseRecover names the controller to continue with. The advice is conditional, as the absent voters may have a quorum on
// the other side of a partition.
func (s *judgement) adviseRecover() {
	const condition = "Only if the missing voters are gone for good with their data, give up the writes that only they have"
	const guide = `See "Quorum lost" in docs/topics/failures.md.`
	survivor := s.Own.Member(s.LongestLog)
	switch {
	case s.Own.Sharded: // the command finds the best replica of each shard
		survivor = s.Own.Member(s.Own.Name)
		s.addNext(fmt.Sprintf("%s: run the command below on the machine of %s. %s", condition, s.Own.Name, guide))
	case survivor == nil:
		s.addNext(`If the missing voters cannot return with their data, see "Quorum lost" in docs/topics/failures.md.`)
	default:
		s.addNext(fmt.Sprintf("%s: continue with %s, which knows the most writes of the controllers that %s reaches.", condition, survivor.Name, s.Own.Name))
		s.addNext(fmt.Sprintf("To do so, run the command below on the machine of %s. Then restart each other controller without the files of its data-dir. %s", survivor.Name, guide))
	}
	if survivor == nil {
		return
	}
	// With --controller, the command fails on the wrong machine, where a loopback address leads to another controller.
	s.Degraded.Command = "attune recover --force-new-cluster --controller " + userinput.ShellWord(survivor.Name)
	if survivor.Admin != "" && survivor.Admin != "-" {
		s.Degraded.Command += " --admin " + userinput.ShellWord(survivor.Admin)
	}
}

func (s *judgement) addNext(text string) { s.Degraded.Next = append(s.Degraded.Next, text) }
