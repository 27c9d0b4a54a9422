package cluster

import (
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/cluster/members"
)

// Members that restart without data and with an edited Join look like strangers, and may found a second cluster. One
// controller can get the name and the address of a former member by chance, but most of a cluster hardly does. As that
// is no proof, both clusters only report it, and go on serving.

var errSplit = errors.New("most of that cluster has the names and addresses of members of this one")

// isSplit reports whether more than half of the live members of another cluster have replaced members of this one.
// Those that left for good are free to found their own.
func (d *discovery) isSplit(nodes []*memberlist.Node) bool {
	var alive, namesakes int
	for _, n := range nodes {
		info, err := members.ParseMeta(n.Meta)
		if err != nil || n.State != memberlist.StateAlive {
			continue
		}
		alive++
		if d.replacesMember(n.Name, n.Address(), info) && !d.members.LeftForGood(n.Name) {
			namesakes++
		}
	}
	return 2*namesakes > alive
}

// foundSplit reports whether an exchange has ended with errSplit, of which memberlist passes on only the text.
func foundSplit(err error) bool { return strings.Contains(fmt.Sprint(err), errSplit.Error()) }
