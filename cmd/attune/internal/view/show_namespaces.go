package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/attunekv/attune/internal/report/status"
)

// namespaceRow is an address with a namespace, and the keyspace that holds its keys.
type namespaceRow struct {
	status.Namespace
	Keyspace string `json:"keyspace"` // the prefix; empty for the keyspace of all other keys
	Level    string `json:"level"`
}

func namespaceRows(own *status.Summary) (rows []namespaceRow) {
	for _, n := range own.Namespaces {
		prefix, level := own.KeyspaceAround(n.Name + ":")
		rows = append(rows, namespaceRow{Namespace: n, Keyspace: prefix, Level: level})
	}
	return rows
}

// namespaces writes the table of namespaces, if there are any, and names those without a keyspace.
func (s *clusterState) namespaces(out *strings.Builder) {
	if len(s.Namespaces) == 0 {
		return
	}
	var rows [][]string
	var without []string
	for _, n := range s.Namespaces {
		rows = append(rows, []string{n.Name, n.Listen, cmp.Or(n.Keyspace, "-"), n.Level})
		if n.Keyspace == "" && !slices.Contains(without, n.Name) {
			without = append(without, n.Name)
		}
	}
	out.WriteByte('\n')
	table(out, "NAMESPACE\tCLIENTS\tKEYSPACE\tLEVEL", rows)
	if len(without) > 0 {
		fmt.Fprintf(out, "No keyspace for %s: such an application can evict all items of the others that have none. See attune keyspace.\n", strings.Join(without, ", "))
	}
}
